package install

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"os"
	"path"

	"fleet.example/fleet/core/artifact"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/wire"
)

// flushing defines the shell function flush, which syncs files and directories. If the
// machine's sync command takes no arguments, flush syncs everything.
const flushing = `
flush() { sync -- "$@" 2>/dev/null || sync; }
`

// hashing defines two shell functions that verify the current directory. check_sums reads `HASH  NAME` lines
// from standard input and verifies each file, using the first hash program that is available. check_links
// takes LINK TARGET pairs as arguments and verifies each symbolic link.
const hashing = flushing + `
check_sums() {
  if command -v sha256sum >/dev/null 2>&1; then sha256sum -c - >/dev/null 2>&1
  elif command -v shasum >/dev/null 2>&1; then shasum -a 256 -c - >/dev/null 2>&1
  else
    while read -r want name; do
      [ "$(openssl dgst -sha256 < "$name" | sed 's/^.*= *//')" = "$want" ] || return 1
    done
  fi
}
check_links() { while [ $# -ge 2 ]; do [ "$(readlink "$1")" = "$2" ] || return 1; shift 2; done; }
`

func links(m *artifact.Manifest) []string {
	var out []string
	for _, f := range m.Files {
		if f.Link != "" {
			out = append(out, f.Path, f.Link)
		}
	}
	return out
}

// intact reports whether the version directory exists and all its files match the signed manifest. The hashes
// are computed on the machine (R3).
func intact(ctx context.Context, h *ssh.Remote, dataDir string, a *artifact.Artifact) (bool, error) {
	res, err := h.Script(ctx, ssh.Script{
		Args:  append([]string{artifact.VersionDir(dataDir, a.ID), artifact.ID(a.Bytes)}, links(a.Manifest)...),
		Input: []byte(a.Manifest.Sums() + a.ID + "  " + artifact.ManifestFile + "\n"),
		Body: hashing + `
cd "$1" 2>/dev/null || exit 92
shift 2
check_links "$@" && check_sums || exit 92`})
	if err != nil {
		return false, err
	}
	return res.Exit == 0, nil
}

func (r *run) upload(ctx context.Context) (bool, string, error) {
	r.doc.Artifact = &wire.InstallArtifact{Version: r.art.Manifest.Version, SHA256: r.art.ID}
	ok, err := intact(ctx, r.remote, r.dirs.Data, r.art)
	if err != nil {
		return false, "", err
	}
	if ok {
		return true, "already on the machine", nil
	}
	how, err := r.send(ctx)
	if err != nil {
		return false, "", err
	}
	r.doc.Artifact.Sent = true
	return false, fmt.Sprintf("%.1f MiB by %s", float64(r.art.Manifest.Archive.Size)/(1<<20), how), nil
}

// archivePath returns the temporary path of the archive.
func (r *run) archivePath() string {
	return path.Join(r.dirs.Data, "versions", ".incoming-"+r.art.ID[:16]+".tar.gz")
}

func (r *run) send(ctx context.Context) (how string, err error) {
	_, err = r.remote.RunOK(ctx, false, ssh.Script{Args: []string{path.Join(r.dirs.Data, "versions")},
		Body: `umask 077; mkdir -p "$1" && rm -rf "$1"/.incoming-* "$1"/.unpack-*`})
	if err != nil {
		return "", fmt.Errorf("cannot create the versions directory on the machine: %w", err)
	}
	if r.conn == nil {
		return "copy", r.copyArchive(ctx)
	}
	f, err := os.Open(r.art.Path)
	if err != nil {
		return "", fmt.Errorf("cannot open artifact: %w", err)
	}
	defer f.Close()
	return r.sendResuming(ctx, f, r.art.Manifest.Archive.Size)
}

// verify unpacks the archive, and has the machine hash every file before the directory gets its final name
// (R3). If agentd is running, the new version gets a trial run later. Otherwise it becomes current at once.
func (r *run) verify(ctx context.Context) (bool, string, error) {
	if r.doc.Artifact.Sent {
		if err := r.unpack(ctx); err != nil {
			return false, "", err
		}
	}
	if r.found.current == r.art.ID {
		return !r.doc.Artifact.Sent, "", nil
	}
	if r.found.current != "" {
		err := r.requireIdle(ctx)
		if f := fault.Of(err); f != nil && f.Code == wire.CodeDeferred {
			return true, r.keepFormer(f), nil
		}
		r.trial = err == nil && !r.found.latched
	}
	r.former = r.found.current
	if !r.trial {
		if err := setCurrent(ctx, r.remote, r.dirs.Data, r.art.ID); err != nil {
			return false, "", err
		}
	}
	return false, "signed by " + r.art.SignedBy, nil
}

// keepFormer keeps the former version running, and returns a message that tells the
// person why.
func (r *run) keepFormer(why *fault.Error) string {
	r.version, r.former, r.trial = r.found.current, "", false
	return fmt.Sprintf("%s; run fleet update to install version %s", why.Msg, r.art.Manifest.Version)
}

// prune removes all versions except the current and the previous one. It removes
// nothing while sessions run, because a session host needs its version directory.
func (r *run) prune(ctx context.Context) {
	if st, err := r.status(ctx, nil); err != nil || st.Sessions > 0 {
		return
	}
	_, err := r.remote.RunOK(ctx, false, ssh.Script{Args: []string{r.dirs.Data}, Body: `
cd "$1/versions" || exit 1
c=$(readlink ../current) && [ -n "$c" ] || exit 1
p=$(readlink ../previous)
for v in *; do
  [ "versions/$v" = "$c" ] || [ "versions/$v" = "$p" ] || rm -rf -- "$v" || exit 1
done`})
	if err != nil {
		r.Notef("cannot remove old versions on the machine: %v", err)
	}
}

func (r *run) unpack(ctx context.Context) error {
	var nonce [6]byte
	rand.Read(nonce[:])
	res, err := r.remote.Script(ctx, ssh.Script{
		Args: append([]string{path.Join(r.dirs.Data, "versions"), r.art.ID, r.archivePath(), hex.EncodeToString(nonce[:]), r.art.Manifest.Archive.SHA256},
			links(r.art.Manifest)...),
		Input: []byte(r.art.Manifest.Sums()),
		Body: hashing + `
umask 022
u=$1/.unpack-$4
v=$1/$2
a=$3
w=$5
n=$4
d=$1
shift 5
trap 'rm -rf "$u" "$a"' EXIT
mkdir "$u" && chmod 700 "$u" || exit 1
cd "$u" || exit 1
e=$({ LC_ALL=C gzip -dc < "$a" | LC_ALL=C tar -xf -; } 2>&1) || case $e in
*"o space left"*) echo "$d: no space left on device" >&2; exit 1 ;;
*uota*) echo "$d: the disk quota is used up" >&2; exit 1 ;;
*) if (cd "$d" && echo "$w  ${a##*/}" | check_sums); then printf 'tar failed on an intact archive: %.300s\n' "$(printf %s "$e" | tr '\n' ' ')" >&2; exit 1; fi
  echo "cannot unpack the archive: it is damaged" >&2; exit 93 ;;
esac
check_links "$@" || { echo "a link in the archive differs from the signed one" >&2; exit 93; }
check_sums || { echo "a file in the archive differs from the signed one" >&2; exit 93; }
flush * .
if [ -e "$v" ]; then mv "$v" "$d/.unpack-old-$n" && mv "$u" "$v" && rm -rf "$d/.unpack-old-$n"
else mv "$u" "$v"; fi || exit 1
flush "$d"`})
	if err != nil {
		return err
	}
	if res.Exit == 93 {
		return fault.New(fault.Refused, "artifact_altered", "the archive on the machine differs from the one that was sent: %w", res.Err())
	}
	if res.Exit != 0 {
		return fmt.Errorf("cannot unpack the artifact on the machine: %w", res.Err())
	}
	dir := artifact.VersionDir(r.dirs.Data, r.art.ID)
	for name, b := range map[string][]byte{artifact.SignatureFile: r.art.Signature, artifact.ManifestFile: r.art.Bytes} {
		if _, err := r.remote.WriteFile(ctx, path.Join(dir, name), b, 0o644, false); err != nil {
			return err
		}
	}
	if len(r.Signers) == 0 {
		return nil
	}
	_, err = r.remote.WriteFile(ctx, path.Join(r.dirs.Data, "artifact-signers"), r.Signers.Format(), 0o600, false)
	return err
}

// swapping defines the shell function swap, which atomically replaces a symlink in the working directory.
const swapping = flushing + `
swap() { rm -f "$2.fleet-tmp"; ln -s "$1" "$2.fleet-tmp"; mv -fT "$2.fleet-tmp" "$2" 2>/dev/null || mv -fh "$2.fleet-tmp" "$2"; }
`

// setCurrent atomically points the `current` symlink at the given version. The `previous` symlink gets the old
// target.
func setCurrent(ctx context.Context, h *ssh.Remote, dataDir, id string) error {
	_, err := h.RunOK(ctx, false, ssh.Script{Args: []string{dataDir, id}, Body: swapping + `
set -e
cd "$1"
[ -x "versions/$2/agentd" ]
if [ -L current ]; then
  old=$(readlink current)
  [ "$old" = "versions/$2" ] && exit 0
  swap "$old" previous
fi
swap "versions/$2" current
flush .`})
	if err != nil {
		return fmt.Errorf("cannot switch to version %.12s on the machine: %w", id, err)
	}
	return nil
}

// setPrevious points the `previous` symlink at the given version. If id is "", it removes the symlink.
func setPrevious(ctx context.Context, h *ssh.Remote, dataDir, id string) error {
	_, err := h.RunOK(ctx, false, ssh.Script{Args: []string{dataDir, id}, Body: swapping + `
set -e
cd "$1"
if [ -n "$2" ]; then swap "versions/$2" previous; else rm -f previous; fi`})
	if err != nil {
		return fmt.Errorf("cannot set the previous version on the machine: %w", err)
	}
	return nil
}
