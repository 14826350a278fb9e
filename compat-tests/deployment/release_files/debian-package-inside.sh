#!/bin/bash
# Run by debian-package.sh inside the Debian container.
set -euo pipefail
say() { echo "ok: $1"; passed=$((passed + 1)); }
passed=0
trap 'code=$?; [ $code = 0 ] || { echo "FAILED at line $LINENO"; systemctl status minikv --no-pager -l || true; journalctl -u minikv -u minikv-backup -u minikv-standby --no-pager | tail -30; }' EXIT
user() { minikv "$@" --data-dir /var/lib/minikv; }
export DEBIAN_FRONTEND=noninteractive

dpkg -i minikv.deb
[ "$(systemctl is-active minikv)" = active ] && [ "$(systemctl is-enabled minikv)" = enabled ]
say "the service starts on installation and at every boot"
[ "$(systemctl show minikv -p StatusText --value)" = "serving S3 at http://127.0.0.1:9000" ]
say "systemctl status shows the address"
[ "$(stat -c %a:%G /etc/minikv /etc/minikv/minikv.toml | tr '\n' ' ')" = "750:minikv-config 640:minikv-config " ]
say "only root and the server can read the settings"

echo hello >hello
user put hello ./hello && [ "$(user get hello)" = hello ]
say "a file can be uploaded and downloaded"
old=$(systemctl show minikv -p MainPID --value)
kill -9 "$old"
for _ in $(seq 50); do systemctl is-active -q minikv && user health >/dev/null 2>&1 && break; sleep 0.2; done
[ "$(systemctl show minikv -p MainPID --value)" != "$old" ] && [ "$(user get hello)" = hello ]
say "a killed server restarts with its data intact"
systemctl reload minikv
systemctl is-active -q minikv
journalctl -u minikv -o cat | grep -q 'reloaded the settings'
say "reload is applied"

sed -i 's/^#s3-addr = .*/s3-addr = "127.0.0.1:9100"/' /etc/minikv/minikv.toml
systemctl restart minikv
[ "$(user get hello)" = hello ] && grep -q 9100 <(user status --json; systemctl show minikv -p StatusText)
say "settings in /etc/minikv/minikv.toml take effect"
[ -s /usr/share/man/man1/minikv-put.1.gz ] && [ -s /usr/share/bash-completion/completions/minikv ]
bash -c 'source /usr/share/bash-completion/completions/minikv'
say "man pages and shell completions are installed"

cp /etc/minikv/minikv.toml settings
echo 'unknown-key = 1' >>/etc/minikv/minikv.toml
systemctl restart minikv 2>/dev/null || true
for _ in $(seq 50); do ! systemctl is-failed -q minikv || break; sleep 0.2; done
systemctl is-failed -q minikv
cp settings /etc/minikv/minikv.toml
systemctl start minikv
say "invalid settings leave the service failed"

systemctl stop minikv
tar -C /var/lib/private -czpf backup.tar.gz minikv
rm -r /var/lib/private/minikv
tar -C /var/lib/private -xzpf backup.tar.gz
chown -R 64999:64999 /var/lib/private/minikv # as if copied from another machine
systemd-run -qPG --wait -p DynamicUser=yes -p User=minikv -p StateDirectory=minikv minikv key rotate --data-dir /var/lib/minikv
systemctl start minikv
[ "$(user get hello)" = hello ]
say "a copy of the directory is restored, and a key is rotated while the server is stopped"

[ "$(systemctl is-enabled minikv-backup.timer)" = disabled ]
echo BACKUP_DESTINATION=/srv/scheduled >/etc/minikv/backup.env
# Pretend that the machine was off at the last scheduled time, so that the timer fires at once.
mkdir -p /var/lib/systemd/timers /etc/systemd/system/minikv-backup.timer.d
touch -d '7 hours ago' /var/lib/systemd/timers/stamp-minikv-backup.timer
printf '[Timer]\nRandomizedDelaySec=0\nAccuracySec=1s\n' >/etc/systemd/system/minikv-backup.timer.d/at-once.conf
systemctl enable --now minikv-backup.timer
for _ in $(seq 300); do [ "$(systemctl show minikv-backup -p ExecMainExitTimestampMonotonic --value)" = 0 ] || break; sleep 0.2; done
[ "$(systemctl show minikv-backup -p Result --value)" = success ]
grep -q 'to /srv/scheduled, verified' <(user doctor)
rm -r /srv/scheduled
if systemctl start minikv-backup || [ -e /srv/scheduled ]; then exit 1; fi
systemctl stop minikv-backup # which would try again
say "the timer catches up on a missed backup, and its service fails if the destination has vanished"

minikv backup vault --data-dir /var/lib/minikv
systemctl stop minikv
mv /var/lib/private/minikv /var/lib/private/minikv.old
minikv restore vault --data-dir /var/lib/private/minikv
systemctl start minikv
[ "$(user get hello)" = hello ]
say "a backup of the running service is restored"

systemctl disable --now minikv
mv /var/lib/private/minikv /srv/primary
systemd-run -q --unit primary -p Type=notify minikv server /srv/primary --s3-addr 127.0.0.1:9200 --http-addr 127.0.0.1:9201
minikv credentials show --data-dir /srv/primary | sed -E 's/^(\w+) key +/MINIKV_ROOT_\U\1_KEY=/' >/etc/minikv/standby.env
echo STANDBY_PRIMARY=http://127.0.0.1:9201 >>/etc/minikv/standby.env
systemctl enable --now minikv-standby
for _ in $(seq 300); do ! grep -q 'ago)' <(user status 2>&1) || break; sleep 0.2; done
systemctl stop primary
sed -n '/^# To take over/,/^\[/s/^#   //p' /usr/lib/systemd/system/minikv-standby.service >take-over
bash -e take-over </dev/null 2>&1 | cat
[ "$(user get hello)" = hello ]
say "a standby follows, and takes over with the commands in its unit"

old=$(systemctl show minikv -p MainPID --value)
dpkg -i minikv.deb
[ "$(systemctl show minikv -p MainPID --value)" != "$old" ] && [ "$(user get hello)" = hello ] && grep -q 9100 /etc/minikv/minikv.toml
say "an upgrade starts the new binary and keeps data and settings"
dpkg -r minikv
! systemctl is-active -q minikv && [ ! -e /usr/bin/minikv ]
dpkg -i minikv.deb
[ "$(user get hello)" = hello ] && grep -q 9100 /etc/minikv/minikv.toml
systemctl is-active -q minikv-backup.timer
say "data and settings survive removal and reinstallation"
dpkg -P minikv && [ -d /var/lib/private/minikv/log ] && [ ! -e /etc/minikv/minikv.toml ]
say "a purge removes the settings and keeps the data"
echo "$passed passed, 0 failed"
echo passed >result
