"""The boards, one file each: what they show and why."""

JOBS = "kvnode|kvrouter|kvcontrollerd"
#: Every selector includes this matcher.
CLUSTER = 'cluster="$cluster"'
#: All daemons of the cluster.
OURS = f'{CLUSTER}, job=~"{JOBS}"'
#: The cluster's alerts. Some have no job.
ALERTS = f'{CLUSTER}, job=~"{JOBS}|", alertname=~"KV[A-Z][a-z].*", alertname!="KVWatchdog"'
#: What the variables of a board choose.
CHOSEN = CLUSTER + ', job=~"$job", instance=~"$instance"'


def rate(metric, matchers=""):
    """The rate of a counter of the chosen processes."""
    return f"rate({metric}{{{', '.join(filter(None, [CHOSEN, matchers]))}}}[$__rate_interval])"


def chosen(metric, matchers=""):
    """A gauge of the chosen processes."""
    return f"{metric}{{{', '.join(filter(None, [CHOSEN, matchers]))}}}"


def quantile(share, metric, *by, matchers=""):
    """A quantile of a histogram of the chosen processes, one for each value of the labels `by`."""
    labels = ", ".join(["le", *by])
    return (f"histogram_quantile({share}, sum by ({labels}) ("
            + rate(f"{metric}_bucket", matchers) + "))")


def whole(metric, matchers=""):
    """A metric of the whole cluster, whichever processes are chosen."""
    return f"{metric}{{{', '.join(filter(None, [CLUSTER, matchers]))}}}"


def cluster(metric, matchers="", by=""):
    """A gauge that only the active controller exports, with its own labels `by`."""
    series = whole(metric, matchers)
    if by == "node":
        # A target label `node` renames the metric's own to `exported_node`.
        series = f'label_replace({series}, "node", "$1", "exported_node", "(.+)")'
    return f"max by ({by}) ({series})" if by else f"max({series})"
