#!/bin/bash
# prepare-host.sh ROOT DIRECTORY, for boot.sh: a minimal server with sshd, on which the user `deploy` may use sudo.
# DIRECTORY/files is copied over the root; it provides the host's name and the SSH keys.
set -eu
root=$1 directory=$2
cd "$root"
units=etc/systemd/system

# Nothing of the real machine's identity, logins or Rangekeeper installation. There is no network to ask for packages.
rm -rf etc/{hostname,hosts,resolv.conf,fstab,machine-id,ssh/ssh_host_*,sudoers.d/*,credstore,rangekeeper} \
    etc/apt/sources.list* var/lib/apt/lists/* var/lib/rangekeeper*
mkdir etc/apt/sources.list.d
tr -d - < /proc/sys/kernel/random/uuid > etc/machine-id
cp -r --preserve=mode "$directory"/files/etc/* etc

useradd --prefix "$root" --no-log-init --create-home --home-dir /srv/deploy --shell /bin/sh --password '*' deploy
printf 'root ALL=(ALL:ALL) ALL\nDefaults env_reset, use_pty, secure_path=%s\n@includedir /etc/sudoers.d\n' \
    /usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin > etc/sudoers
install -m 440 /dev/stdin etc/sudoers.d/deploy <<< 'deploy ALL=(ALL) NOPASSWD: ALL'
cat > etc/ssh/sshd_config <<CONFIG
HostKey /etc/ssh/ssh_host_ed25519_key
AuthorizedKeysFile /etc/ssh/authorized_keys
AllowUsers deploy root
AuthenticationMethods publickey
UsePAM yes
CONFIG
mkdir $units/multi-user.target.wants
ln -s /lib/systemd/system/ssh.service $units/multi-user.target.wants

# The rest saves CPU time: at each login, at each installation, at boot, and at each daemon-reload.
printf '%s required pam_permit.so\n' auth account session | tee etc/pam.d/sudo > etc/pam.d/sshd
sed -i '/ systemd\//!d' var/lib/dpkg/triggers/File
rm -f etc/apt/apt.conf.d/{*packagekit,*appstream,*debconf,*needrestart}
find var/lib/dpkg/info -name '*.list' -size +32k -exec truncate --size 0 {} +
touch etc/.updated var/.updated
for unit in getty.target timers.target ldconfig.service systemd-{logind,firstboot,update-utmp,binfmt,sysctl}.service; do
    ln -sf /dev/null $units/$unit
done
find usr/lib/systemd/system-generators -mindepth 1 ! -name systemd-debug-generator -delete
