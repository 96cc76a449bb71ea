package planehost

import (
	"context"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/core/system/hostshell"
)

// removeLoginsScript removes the keys whose fingerprints are the lines of $2, and closes their connections. It edits a file as its
// account, which may have made it a link. It prints each file that it changes, and "used" if a key has logged in since the time $1.
const removeLoginsScript = `filter='set -e; file=$(readlink -f "$1"); found=
while IFS= read -r line || [ -n "$line" ]; do
  if printf "%s\n" "$line" | ssh-keygen -lf - 2>/dev/null | grep -qwF "$2"; then found=yes; else kept="$kept$line
"; fi
done <"$file"
[ -n "$found" ] || exit 0
cp -p "$file" "$file.fleet-new"; printf %s "$kept" >"$file.fleet-new"; sync "$file.fleet-new"; mv "$file.fleet-new" "$file"
echo "removed $1"'
cd /
getent passwd | while IFS=: read -r account _ _ _ _ home _; do
  for file in "$home/.ssh/authorized_keys" "$home/.ssh/authorized_keys2"; do
    [ -f "$file" ] && runuser -u "$account" -- test -r "$file" </dev/null || continue
    runuser -u "$account" -- env kept= sh -c "$filter" sh "$file" "$2" </dev/null || echo "stays $file"
  done
done
[ ! -f /etc/fleet-depot/signers ] || kept= sh -c "$filter" sh /etc/fleet-depot/signers "$2"
logins() { journalctl -q -o short-unix _UID=0 SYSLOG_IDENTIFIER=sshd SYSLOG_IDENTIFIER=sshd-session "$@" | grep ': Accepted publickey '; }
for pid in $(logins -b | grep -wF "$2" | sed -n 's/^[^[]*\[\([0-9]*\)\].*/\1/p'); do
  logins -b -n 50 _PID="$pid" | tail -n 1 | grep -qwF "$2" && grep -qs ^sshd "/proc/$pid/comm" || continue
  pkill -KILL -P "$pid" || :; kill -KILL "$pid" 2>/dev/null || :
done
! logins --since "@$1" | grep -qwF "$2" || echo used`

// RemovedLogins is the result of RemoveLogins.
type RemovedLogins struct {
	Files, UnchangedFiles []string // that had one of the keys; fleet could not write the latter
	WasUsed               bool     // sshd has accepted one of the keys since the theft
}

// RemoveLogins removes stolen keys from every account's authorized_keys and from the depot's signers, and closes their connections.
func (h Host) RemoveLogins(ctx context.Context, fingerprints []string, since time.Time) (r RemovedLogins, err error) {
	out, err := hostshell.StdoutOrError(h.runAsRoot(ctx, removeLoginsScript, strconv.FormatInt(since.Unix(), 10), strings.Join(fingerprints, "\n")))
	for line := range strings.SplitSeq(string(out), "\n") {
		switch word, file, _ := strings.Cut(line, " "); word {
		case "removed":
			r.Files = append(r.Files, file)
		case "stays":
			r.UnchangedFiles = append(r.UnchangedFiles, file)
		case "used":
			r.WasUsed = true
		}
	}
	return r, err
}
