// The top-level help. It names each short form and noun once; a test checks that none is missing.

extension HelpText {
    static let overview = """
        \(heading)

        Short forms:
          status                 show cluster health, controllers, routers, nodes and groups
          doctor                 diagnose problems and suggest remedies
          split                  split a hot or large shard and move one half
          replace                move the replicas of a node to a spare

        Monitoring and management:
          cluster                health, events, reasons for decisions, forecasts, rebalancing;
                                 install, upgrade, reboot, stop and destroy, from one file
          load                   find hot shards, hot keys, top clients and slow requests
          node, router           list, describe, replace, drain and maintain nodes; remove routers
          shard                  list, split, move and merge shards
          group, replica         list groups, transfer leadership, add replicas, recover a quorum
          ops                    watch, pause, cancel or undo operations; apply a saved plan
          controller             list, add and remove controllers
          config, quota          change runtime settings and rate limits
          upgrade                follow a rolling upgrade, hold it for rollback, or finalize it
          debug                  follow the runbook of an alert; collect a debug bundle

        Data:
          table                  create, list, drop, import, export, verify and restore tables
          record                 get, put, delete and list records; compare-and-set with --if
          database               list, declare (sharded) and drop Redis databases; copy from Redis
          keys                   export, import and restore Redis keys by pattern

        Backup and recovery:
          backup                 status and RPO, recovery points, drills; restore a lost cluster
          metadata               restore or rebuild lost metadata; migrate it to or from etcd

        Security:
          security, certs        enable mTLS and authentication; manage certificates and the CA
          user, audit            log in; manage users, roles and permissions; read the audit log
          context                switch between clusters
          join-token, api-token  create tokens for new daemons and for the HTTP API

        Other:
          playground             run a local cluster: kvctl playground up --dir /tmp/rk --detach
          version, completion    show versions; print a shell completion script

        Select a cluster with --controllers HOST:PORT,..., --context NAME or --dir DIR (a playground).
        For verbs: kvctl NOUN --help. For flags and examples: kvctl NOUN VERB --help
        For all commands, global flags and exit codes: kvctl help --all
        """
}
