// libmicrohttpd, imported only by AdminHTTP. The functions here stand for variadic ones, which
// Swift cannot call.
#pragma once
#include <microhttpd.h>
#include <stdbool.h>

// A daemon on its own thread that takes over the listening socket `descriptor`, which `MHD_quiesce_daemon` gives
// back. With `key` and `certificates` (PEM, terminated) it speaks TLS 1.3, else plain text. `completed` is called once
// for each request, however it ended; `notified` when a connection begins and ends.
static inline struct MHD_Daemon *rangekeeper_mhd_start(
    int descriptor, unsigned int connections_max, unsigned int timeout_seconds,
    size_t connection_memory_bytes, MHD_AccessHandlerCallback handler, void *argument,
    MHD_RequestCompletedCallback completed, MHD_NotifyConnectionCallback notified, const char *key,
    const char *certificates) {
    struct MHD_OptionItem tls[] = {
        {MHD_OPTION_HTTPS_MEM_KEY, 0, (void *)key},
        {MHD_OPTION_HTTPS_MEM_CERT, 0, (void *)certificates},
        {MHD_OPTION_HTTPS_PRIORITIES, 0, (void *)"NORMAL:-VERS-ALL:+VERS-TLS1.3"},
        {MHD_OPTION_END, 0, NULL},
    };
    return MHD_start_daemon(
        MHD_USE_EPOLL_INTERNAL_THREAD | MHD_ALLOW_SUSPEND_RESUME | (key ? MHD_USE_TLS : 0), 0, NULL, NULL,
        handler, argument, MHD_OPTION_LISTEN_SOCKET, descriptor, MHD_OPTION_CONNECTION_LIMIT,
        connections_max, MHD_OPTION_CONNECTION_TIMEOUT, timeout_seconds,
        MHD_OPTION_CONNECTION_MEMORY_LIMIT, connection_memory_bytes,
        MHD_OPTION_NOTIFY_COMPLETED, completed, NULL, MHD_OPTION_NOTIFY_CONNECTION, notified, argument,
        MHD_OPTION_ARRAY, key ? tls : tls + 3, MHD_OPTION_END);
}

// The daemon that serves the connection.
static inline struct MHD_Daemon *rangekeeper_mhd_server(struct MHD_Connection *connection) {
    return MHD_get_connection_info(connection, MHD_CONNECTION_INFO_DAEMON)->daemon;
}

static inline int rangekeeper_mhd_socket(struct MHD_Connection *connection) {
    return MHD_get_connection_info(connection, MHD_CONNECTION_INFO_CONNECTION_FD)->connect_fd;
}

static inline bool rangekeeper_mhd_is_secure(struct MHD_Connection *connection) {
    return MHD_get_connection_info(connection, MHD_CONNECTION_INFO_PROTOCOL) != NULL;
}

static inline const struct sockaddr *rangekeeper_mhd_client(struct MHD_Connection *connection) {
    return MHD_get_connection_info(connection, MHD_CONNECTION_INFO_CLIENT_ADDRESS)->client_addr;
}
