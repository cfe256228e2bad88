#!/bin/bash
# boot.sh DIRECTORY PREPARE ARGUMENT...: boots the systemd of this machine in a container, on a temporary copy of this
# machine's file system, or of the one in $RANGEKEEPER_TEST_ROOT. `PREPARE ROOT DIRECTORY` adjusts the copy first, and
# the ARGUMENTs go to systemd-nspawn. Needs root. Ends with the container, whose output is in DIRECTORY/console.log.
# Exits 77 with a reason if containers are not possible here.
#
# All mounts are made in a mount namespace of its own, so this machine keeps its own.
set -uo pipefail
cannot() { echo "$1"; exit 77; }
[[ $(id -u) == 0 ]] || cannot "not root"
command -v systemd-nspawn >/dev/null || cannot "no systemd-nspawn (package systemd-container)"
unshare --mount true 2>/dev/null || cannot "no mount namespaces"
[[ -d /lib/systemd/system ]] || cannot "no systemd on this machine"
directory=$(realpath "$1")
machine=rangekeeper-$$

unshare --mount --propagation private bash -uo pipefail -c '
    directory=$1 machine=$2 prepare=$3
    shift 3
    cannot() { echo "$1"; exit 77; }
    while umount -R /sys/fs/cgroup 2>/dev/null; do :; done
    mount -t tmpfs tmpfs /run || cannot "no tmpfs"
    mount -t cgroup2 none /sys/fs/cgroup || cannot "no second hierarchy of cgroups"
    mkdir "/sys/fs/cgroup/$machine" && echo $$ > "/sys/fs/cgroup/$machine/cgroup.procs" ||
        cannot "no cgroup can be made"
    # nspawn leaves the cgroups of its payload. Those of a killed container take a moment to empty.
    remove_cgroups() {
        echo $$ > /sys/fs/cgroup/cgroup.procs
        for _ in {1..100}; do
            find "/sys/fs/cgroup/$machine" -depth -type d -exec rmdir {} + 2>/dev/null && return
            sleep 0.1
        done
    }
    trap remove_cgroups EXIT
    root=/run/root
    mkdir /run/upper /run/work $root
    mount -t overlay overlay -o "lowerdir=${RANGEKEEPER_TEST_ROOT:-/},upperdir=/run/upper,workdir=/run/work" $root ||
        cannot "no overlay of the file system"
    # Of the machine whose copy this is: services that are enabled, what keeps packages from starting
    # theirs, and the journal.
    rm -rf $root/etc/systemd/system/*.wants $root/usr/sbin/policy-rc.d $root/var/log/journal
    mkdir -p $root/etc/systemd/system $root/etc/systemd/journald.conf.d
    printf "[Journal]\nStorage=volatile\nRateLimitBurst=0\n" \
        > $root/etc/systemd/journald.conf.d/checks.conf
    "$prepare" $root "$directory" || exit
    while :; do
        SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 systemd-nspawn --quiet --machine="$machine" \
            --register=no --keep-unit --directory=$root --boot --console=pipe --link-journal=no \
            "$@" systemd.mask=systemd-networkd-wait-online.service
        status=$?
        # 133: the container reboots.
        [[ $status == 133 ]] || exit $status
    done
' boot "$directory" "$machine" "${@:2}" < /dev/null > "$directory/console.log" 2>&1
status=$?
[[ $status != 77 ]] || tail -1 "$directory/console.log"
exit $status
