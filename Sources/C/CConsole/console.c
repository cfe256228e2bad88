#include "console.h"

// The compiler knows it in every version of C, and says that it is of a later one.
#pragma clang diagnostic ignored "-Wc23-extensions"

#define HTML "text/html; charset=utf-8"
#define STYLE "text/css; charset=utf-8"
#define PICTURE "image/svg+xml"
#define SCRIPT "text/javascript; charset=utf-8"

static const unsigned char index_html[] = {
#embed "../../../dashboards/console/index.html"
};
static const unsigned char console_css[] = {
#embed "../../../dashboards/console/console.css"
};
static const unsigned char icon_svg[] = {
#embed "../../../dashboards/console/icon.svg"
};
static const unsigned char address_js[] = {
#embed "../../../dashboards/console/address.js"
};
static const unsigned char api_js[] = {
#embed "../../../dashboards/console/api.js"
};
static const unsigned char change_js[] = {
#embed "../../../dashboards/console/change.js"
};
static const unsigned char cluster_js[] = {
#embed "../../../dashboards/console/cluster.js"
};
static const unsigned char console_js[] = {
#embed "../../../dashboards/console/console.js"
};
static const unsigned char dom_js[] = {
#embed "../../../dashboards/console/dom.js"
};
static const unsigned char heat_js[] = {
#embed "../../../dashboards/console/heat.js"
};
static const unsigned char now_js[] = {
#embed "../../../dashboards/console/now.js"
};
static const unsigned char runbook_js[] = {
#embed "../../../dashboards/console/runbook.js"
};
static const unsigned char answers_js[] = {
#embed "../../../dashboards/console/answers.js"
};
static const unsigned char story_js[] = {
#embed "../../../dashboards/console/story.js"
};
static const unsigned char whatif_js[] = {
#embed "../../../dashboards/console/whatif.js"
};
static const unsigned char who_js[] = {
#embed "../../../dashboards/console/who.js"
};
static const unsigned char words_js[] = {
#embed "../../../dashboards/console/words.js"
};
static const unsigned char work_js[] = {
#embed "../../../dashboards/console/work.js"
};

#define FILE(name, type, bytes) {name, type, bytes, sizeof(bytes)}

static const struct rangekeeper_console_file files[] = {
    FILE("", HTML, index_html),
    FILE("console.css", STYLE, console_css),
    FILE("icon.svg", PICTURE, icon_svg),
    FILE("address.js", SCRIPT, address_js),
    FILE("api.js", SCRIPT, api_js),
    FILE("change.js", SCRIPT, change_js),
    FILE("cluster.js", SCRIPT, cluster_js),
    FILE("console.js", SCRIPT, console_js),
    FILE("dom.js", SCRIPT, dom_js),
    FILE("heat.js", SCRIPT, heat_js),
    FILE("now.js", SCRIPT, now_js),
    FILE("runbook.js", SCRIPT, runbook_js),
    FILE("answers.js", SCRIPT, answers_js),
    FILE("story.js", SCRIPT, story_js),
    FILE("whatif.js", SCRIPT, whatif_js),
    FILE("who.js", SCRIPT, who_js),
    FILE("words.js", SCRIPT, words_js),
    FILE("work.js", SCRIPT, work_js),
};

const struct rangekeeper_console_file *rangekeeper_console_file(size_t number) {
    return number < sizeof(files) / sizeof(files[0]) ? &files[number] : NULL;
}
