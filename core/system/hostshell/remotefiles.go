package hostshell

import (
	"context"
	"fmt"
	"io/fs"
	"strings"

	"fleet.example/fleet/plugins/sdk"
)

// RunScript runs an installer script as the logged-in account.
func (h *PluginHost) RunScript(ctx context.Context, s Script) (*Result, error) {
	return h.runner.Run(ctx, s)
}

// RunForOutput runs an installer script, optionally as root, and returns its standard output. A nonzero exit status
// is an error.
func (h *PluginHost) RunForOutput(ctx context.Context, root bool, s Script) (out []byte, err error) {
	if root {
		if s, err = h.wrapAsRoot(s); err != nil {
			return nil, err
		}
	}
	return StdoutOrError(h.runner.Run(ctx, s))
}

// exitTempRemoved is the exit status of the "replace" script when its temporary file has disappeared.
const exitTempRemoved = 93

// ReplaceFileScript is the script that WriteFile runs. Its arguments are the path, the file mode, and the umask for
// creating missing directories.
const ReplaceFileScript = `
set -e
umask "$3"
d=$(dirname "$1")
[ -d "$d" ] || mkdir -p "$d"
t=$d/.fleet-tmp-$$
trap 'r=$?; [ $r = 0 ] || [ -e "$t" ] || r=93; rm -f "$t"; exit $r' EXIT
umask 077
cat > "$t"
chmod "$2" "$t"
if [ -f "$1" ] && [ ! -L "$1" ] && cmp -s "$t" "$1"; then echo same; exit 0; fi
sync "$t" 2>/dev/null || sync
mv -f "$t" "$1"
[ ! -e /sys/fs/selinux/enforce ] || PATH=$PATH:/usr/sbin:/sbin restorecon "$1" 2>/dev/null || :
sync "$d" 2>/dev/null || sync
echo changed`

// WriteFile atomically replaces a file, optionally as root, and reports whether the content changed. It
// creates missing directories, writes, syncs and renames a temporary file, and syncs the directory. It tries up to
// three times, because agentd removes all temporary files when it starts, including ones still being written.
func (h *PluginHost) WriteFile(ctx context.Context, p string, content []byte, m fs.FileMode, root bool) (changed bool, err error) {
	if len(content) > MaxInlineStdin || len(content) == 0 {
		return false, fmt.Errorf("cannot write %s: the content is %d bytes, but must be between 1 and %d bytes", p, len(content), MaxInlineStdin)
	}

	dirMode := "077"
	if root {
		dirMode = "022"
	}

	s := Script{Args: []string{p, fmt.Sprintf("%04o", m.Perm()), dirMode}, InlineStdin: content, Body: ReplaceFileScript}
	if root {
		if s, err = h.wrapAsRoot(s); err != nil {
			return false, err
		}
	}

	var r *Result
	for range 3 {
		if r, err = h.runner.Run(ctx, s); err != nil {
			return false, err
		}
		if r.ExitCode != exitTempRemoved {
			break
		}
	}

	if r.ExitCode != 0 {
		return false, fmt.Errorf("cannot write %s on the machine: %w", p, r.Err())
	}

	return strings.TrimSpace(string(r.Stdout)) == "changed", nil
}

// removeScript is the script that Remove runs.
const removeScript = `
for f; do
  [ -e "$f" ] || [ -L "$f" ] || continue
  rm -f -- "$f" || exit 1
  sync "$(dirname "$f")" 2>/dev/null || sync
done`

// Remove removes files and syncs their directories. It ignores files that are missing.
func (h *PluginHost) Remove(ctx context.Context, root bool, paths ...string) error {
	if _, err := h.RunForOutput(ctx, root, Script{Args: paths, Body: removeScript}); err != nil {
		return fmt.Errorf("cannot remove files on the machine: %w", err)
	}
	return nil
}

var _ sdk.Host = (*PluginHost)(nil)
