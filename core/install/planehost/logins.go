package planehost

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/core/system/hostshell"
)

// keyFileFunctions edits files of authorized keys. $keys has the stolen fingerprints, one in a line.
//
// Root edits a file only if no other account can change it or any part of its path, because that account could redirect root's write.
// Any other file is edited with the rights of its account, or of its owner if the account is root. That owner may be unable to open
// the file, so root reads it first.
const keyFileFunctions = `filter='set -e; file=$(readlink -f "$1"); found= kept=
! grep -q "^[^#]*cert-authority" "$file" || echo "unchecked a certificate authority in $1"
while IFS= read -r line || [ -n "$line" ]; do
  if printf "%s\n" "$line" | ssh-keygen -lf - 2>/dev/null | grep -qwF "$2"; then found=yes; else kept="$kept$line
"; fi
done <"$file"
[ -n "$found" ] || exit 0
[ "$3" = write ]
if [ -w "$(dirname "$file")" ]; then
  cp -p "$file" "$file.fleet-new"; printf %s "$kept" >"$file.fleet-new"; sync "$file.fleet-new"; mv "$file.fleet-new" "$file"
else
  printf %s "$kept" >"$file"; sync "$file"
fi
echo "removed $1"'
root_controls() (
  case $1 in / | //) exit 0 ;; esac
  parent=$(dirname "$1"); root_controls "$parent" || exit 1
  [ -L "$1" ] || { [ -n "$(find "$1" -maxdepth 0 -user 0 ! -perm /022)" ]; exit; }
  target=$(readlink "$1"); case $target in /*) ;; *) target=$parent/$target ;; esac
  root_controls "$target"
)
clean() {
  [ -f "$1" ] || return 0
  editor=$account
  if root_controls "$1"; then editor=root
  elif [ "$uid" = 0 ]; then
    if sh -c "$filter" sh "$1" "$keys" read </dev/null; then return 0; fi
    [ "$(stat -L -c %u "$1")" != 0 ] || { echo "stays $1"; return 0; }
    editor=$(stat -L -c %U "$1")
  else runuser -u "$account" -- test -r "$1" </dev/null || return 0
  fi
  runuser -u "$editor" -- sh -c "$filter" sh "$1" "$keys" write </dev/null || echo "stays $1"
}
`

// keySourcesProgram reads sshd's settings, and prints "file PATH" for each file of an account's keys, and "unchecked WHAT" for each
// other source. The tokens are those of sshd_config(5). sshd -T drops the quotes of a path with spaces, so the whole value counts too.
const keySourcesProgram = `function emit(pattern,  path, i, c) {
  for (i = 1; i <= length(pattern); i++) {
    c = substr(pattern, i, 1)
    if (c == "%") { c = substr(pattern, ++i, 1); c = c == "h" ? ENVIRON["home"] : c == "u" ? ENVIRON["account"] : c == "U" ? ENVIRON["uid"] : c }
    path = path c
  }
  sub(/^~\//, "", path)
  print "file " (path ~ /^\// ? "" : ENVIRON["home"] "/") path
}
{ sub(/^[ \t]+/, ""); sub(/[ \t]*=[ \t]*|[ \t]+/, " "); gsub(/"/, ""); name = tolower($1); value = substr($0, length($1) + 2) }
value == "none" { next }
name == "authorizedkeysfile" { emit(value); for (i = 2; i <= NF; i++) emit($i) }
name == "authorizedkeyscommand" { print "unchecked AuthorizedKeysCommand " value }
name == "trustedusercakeys" { print "unchecked TrustedUserCAKeys " value }`

// removeLoginsScript removes the keys whose fingerprints are the lines of $2, and closes their connections. $3 is keySourcesProgram.
// It prints each file that it changes, and "used" if a key has logged in since the time $1.
//
// sshd -T answers for one client address, so the script also follows the settings in every Match block of the usual files.
const removeLoginsScript = keyFileFunctions + `keys=$2
cd /
configured=$(cat /etc/ssh/sshd_config /etc/ssh/sshd_config.d/*.conf 2>/dev/null | grep -iE '^\s*(AuthorizedKeys|TrustedUserCAKeys)') || :
getent passwd | while IFS=: read -r account _ uid _ _ home _; do
  settings=$(PATH=$PATH:/usr/sbin sshd -T -C "user=$account,host=localhost,addr=127.0.0.1" 2>/dev/null </dev/null) || echo "unchecked settings that sshd -T cannot report"
  printf '%s\n' "authorizedkeysfile .ssh/authorized_keys .ssh/authorized_keys2" "$settings" "$configured" |
    account=$account uid=$uid home=$home awk "$3" | sort -u | while read -r kind value; do
    [ "$kind" = file ] || { echo "$kind $value"; continue; }
    if [ -f "$value" ]; then clean "$value"; else (IFS=; for file in $value; do clean "$file"; done); fi
  done
done
[ ! -f /etc/fleet-depot/signers ] || sh -c "$filter" sh /etc/fleet-depot/signers "$keys" write
logins() { journalctl -q -o short-unix _UID=0 SYSLOG_IDENTIFIER=sshd SYSLOG_IDENTIFIER=sshd-session "$@" | grep ': Accepted publickey '; }
for pid in $(logins -b | grep -wF "$2" | sed -n 's/^[^[]*\[\([0-9]*\)\].*/\1/p'); do
  logins -b -n 50 _PID="$pid" | tail -n 1 | grep -qwF "$2" && grep -qs ^sshd "/proc/$pid/comm" || continue
  pkill -KILL -P "$pid" || :; kill -KILL "$pid" 2>/dev/null || :
done
! logins --since "@$1" | grep -qwF "$2" || echo used`

// RemovedLogins is the result of RemoveLogins.
type RemovedLogins struct {
	Files, UnchangedFiles []string // that had one of the keys; fleet could not write the latter
	UncheckedSources      []string // where else sshd finds keys that it accepts
	WasUsed               bool     // sshd has accepted one of the keys since the theft
}

// RemoveLogins removes stolen keys from every account's files of authorized keys and from the depot's signers, and closes their connections.
func (h Host) RemoveLogins(ctx context.Context, fingerprints []string, since time.Time) (r RemovedLogins, err error) {
	args := []string{strconv.FormatInt(since.Unix(), 10), strings.Join(fingerprints, "\n"), keySourcesProgram}
	out, err := hostshell.StdoutOrError(h.runAsRoot(ctx, removeLoginsScript, args...))

	lines := slices.Sorted(strings.SplitSeq(string(out), "\n"))
	for _, line := range slices.Compact(lines) { // accounts can share a file
		switch word, file, _ := strings.Cut(line, " "); word {
		case "removed":
			r.Files = append(r.Files, file)
		case "stays":
			r.UnchangedFiles = append(r.UnchangedFiles, file)
		case "unchecked":
			r.UncheckedSources = append(r.UncheckedSources, file)
		case "used":
			r.WasUsed = true
		}
	}
	return r, err
}
