#!/bin/bash
# prepare-checks.sh ROOT DIRECTORY, for boot.sh: adds checks.target, which runs /out/main.py and then ends the container.
set -eu
root=$1
cat > $root/etc/systemd/system/checks.service <<UNIT
[Unit]
SuccessAction=exit-force
FailureAction=exit-force
[Service]
Type=oneshot
ExecStart=/usr/bin/python3 /out/main.py
StandardOutput=append:/out/checks.log
StandardError=append:/out/checks.log
TimeoutStartSec=infinity
UNIT
cat > $root/etc/systemd/system/checks.target <<UNIT
[Unit]
Requires=basic.target checks.service
After=basic.target
AllowIsolate=yes
UNIT
