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
static const unsigned char activity_js[] = {
#embed "../../../dashboards/console/activity.js"
};
static const unsigned char address_js[] = {
#embed "../../../dashboards/console/address.js"
};
static const unsigned char answers_js[] = {
#embed "../../../dashboards/console/answers.js"
};
static const unsigned char api_js[] = {
#embed "../../../dashboards/console/api.js"
};
static const unsigned char backups_js[] = {
#embed "../../../dashboards/console/backups.js"
};
static const unsigned char banner_js[] = {
#embed "../../../dashboards/console/banner.js"
};
static const unsigned char change_js[] = {
#embed "../../../dashboards/console/change.js"
};
static const unsigned char charts_js[] = {
#embed "../../../dashboards/console/charts.js"
};
static const unsigned char clients_js[] = {
#embed "../../../dashboards/console/clients.js"
};
static const unsigned char components_js[] = {
#embed "../../../dashboards/console/components.js"
};
static const unsigned char console_css[] = {
#embed "../../../dashboards/console/console.css"
};
static const unsigned char console_js[] = {
#embed "../../../dashboards/console/console.js"
};
static const unsigned char dom_js[] = {
#embed "../../../dashboards/console/dom.js"
};
static const unsigned char events_js[] = {
#embed "../../../dashboards/console/events.js"
};
static const unsigned char findings_js[] = {
#embed "../../../dashboards/console/findings.js"
};
static const unsigned char frame_js[] = {
#embed "../../../dashboards/console/frame.js"
};
static const unsigned char graph_js[] = {
#embed "../../../dashboards/console/graph.js"
};
static const unsigned char groups_js[] = {
#embed "../../../dashboards/console/groups.js"
};
static const unsigned char heat_js[] = {
#embed "../../../dashboards/console/heat.js"
};
static const unsigned char icon_svg[] = {
#embed "../../../dashboards/console/icon.svg"
};
static const unsigned char members_js[] = {
#embed "../../../dashboards/console/members.js"
};
static const unsigned char metrics_js[] = {
#embed "../../../dashboards/console/metrics.js"
};
static const unsigned char node_js[] = {
#embed "../../../dashboards/console/node.js"
};
static const unsigned char nodes_js[] = {
#embed "../../../dashboards/console/nodes.js"
};
static const unsigned char operation_js[] = {
#embed "../../../dashboards/console/operation.js"
};
static const unsigned char operations_js[] = {
#embed "../../../dashboards/console/operations.js"
};
static const unsigned char overview_js[] = {
#embed "../../../dashboards/console/overview.js"
};
static const unsigned char pages_css[] = {
#embed "../../../dashboards/console/pages.css"
};
static const unsigned char paging_js[] = {
#embed "../../../dashboards/console/paging.js"
};
static const unsigned char routes_js[] = {
#embed "../../../dashboards/console/routes.js"
};
static const unsigned char runbook_js[] = {
#embed "../../../dashboards/console/runbook.js"
};
static const unsigned char settings_js[] = {
#embed "../../../dashboards/console/settings.js"
};
static const unsigned char table_js[] = {
#embed "../../../dashboards/console/table.js"
};
static const unsigned char tables_js[] = {
#embed "../../../dashboards/console/tables.js"
};
static const unsigned char theme_js[] = {
#embed "../../../dashboards/console/theme.js"
};
static const unsigned char timeline_js[] = {
#embed "../../../dashboards/console/timeline.js"
};
static const unsigned char whatif_js[] = {
#embed "../../../dashboards/console/whatif.js"
};
static const unsigned char words_js[] = {
#embed "../../../dashboards/console/words.js"
};
// From the Debian package libjs-dygraphs.
static const unsigned char dygraph_min_js[] = {
#embed "/usr/share/javascript/dygraphs/dygraph.min.js"
};

#define FILE(name, type, bytes) {name, type, bytes, sizeof(bytes)}

static const struct rangekeeper_console_file files[] = {
    FILE("", HTML, index_html),
    FILE("activity.js", SCRIPT, activity_js),
    FILE("address.js", SCRIPT, address_js),
    FILE("answers.js", SCRIPT, answers_js),
    FILE("api.js", SCRIPT, api_js),
    FILE("backups.js", SCRIPT, backups_js),
    FILE("banner.js", SCRIPT, banner_js),
    FILE("change.js", SCRIPT, change_js),
    FILE("charts.js", SCRIPT, charts_js),
    FILE("clients.js", SCRIPT, clients_js),
    FILE("components.js", SCRIPT, components_js),
    FILE("console.css", STYLE, console_css),
    FILE("console.js", SCRIPT, console_js),
    FILE("dom.js", SCRIPT, dom_js),
    FILE("events.js", SCRIPT, events_js),
    FILE("findings.js", SCRIPT, findings_js),
    FILE("frame.js", SCRIPT, frame_js),
    FILE("graph.js", SCRIPT, graph_js),
    FILE("groups.js", SCRIPT, groups_js),
    FILE("heat.js", SCRIPT, heat_js),
    FILE("icon.svg", PICTURE, icon_svg),
    FILE("members.js", SCRIPT, members_js),
    FILE("metrics.js", SCRIPT, metrics_js),
    FILE("node.js", SCRIPT, node_js),
    FILE("nodes.js", SCRIPT, nodes_js),
    FILE("operation.js", SCRIPT, operation_js),
    FILE("operations.js", SCRIPT, operations_js),
    FILE("overview.js", SCRIPT, overview_js),
    FILE("pages.css", STYLE, pages_css),
    FILE("paging.js", SCRIPT, paging_js),
    FILE("routes.js", SCRIPT, routes_js),
    FILE("runbook.js", SCRIPT, runbook_js),
    FILE("settings.js", SCRIPT, settings_js),
    FILE("table.js", SCRIPT, table_js),
    FILE("tables.js", SCRIPT, tables_js),
    FILE("theme.js", SCRIPT, theme_js),
    FILE("timeline.js", SCRIPT, timeline_js),
    FILE("whatif.js", SCRIPT, whatif_js),
    FILE("words.js", SCRIPT, words_js),
    FILE("dygraph.min.js", SCRIPT, dygraph_min_js),
};

const struct rangekeeper_console_file *rangekeeper_console_file(size_t number) {
    return number < sizeof(files) / sizeof(files[0]) ? &files[number] : NULL;
}
