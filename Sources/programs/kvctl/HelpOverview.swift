// The top-level help. It names each command or family once; a test checks that none is missing.

extension HelpText {
    static let overview = """
        \(heading)

        Common commands:
          status                   show cluster health, controllers, routers, nodes and groups
          doctor                   diagnose problems and suggest remedies
          split                    split a hot or large shard and move one half
          replace                  move the replicas of a node to a spare

        Monitoring and troubleshooting:
          health, wait             check cluster health, or wait until the cluster is healthy
          nodes, routers           list nodes or routers
          groups, shards           list replication groups or shards
          events, why              show the event log, or the reasons for automatic decisions
          top, heat, who, slow     find hot shards, hot keys, top clients and slow requests
          runbook, debug*          follow the runbook of an alert; collect a debug bundle
          verify                   compare the replicas of live tables, and check their collections
          whatif                   simulate a failure, growth or a changed setting

        Data:
          table*                   create, list, describe, swap and drop tables
          database*                list, declare (sharded) and drop Redis databases
          get, put, del, list      read and write records; compare-and-set with --if
          import, export, keys*    load or dump tables (CSV, JSON Lines) and Redis keys; copy from Redis

        Cluster management:
          cluster*                 install, change, restart and upgrade a cluster from one file, over SSH
          node*, router*           describe, drain, maintain and decommission nodes; remove routers
          move, merge, rebalance   move or merge shards; balance replicas and load
          group*, replica*         transfer leadership, add replicas, recover from quorum loss
          ops*, apply              watch, pause, cancel or undo operations; run a saved plan
          controller*, metadata*   add or remove controllers; migrate metadata to or from etcd
          config*, quota*          change runtime settings and rate limits
          upgrade*                 follow a rolling upgrade, hold it for rollback, or finalize it

        Backup and recovery:
          backup*, data-backup*    continuous backup (status and RPO, verify); recovery points, drills
          restore-table            point-in-time recovery of a table
          restore, recover         restore a lost cluster from a backup; rebuild metadata from nodes

        Security:
          security*, certs*        enable mTLS and authentication; manage certificates and the CA
          user*, audit*            manage users, roles and permissions; read the audit log
          login, context*          log in to a cluster; switch between clusters
          join-token, api-token*   create tokens for new daemons and for the HTTP API

        Other:
          playground*              run a local cluster: kvctl playground up --dir /tmp/rk --detach
          version, completion      show versions; print a shell completion script

        Select a cluster with --controllers HOST:PORT,..., --context NAME or --dir DIR (a playground).
        For flags, examples and subcommands (*): kvctl COMMAND --help
        For all commands, global flags and exit codes: kvctl help --all
        """
}
