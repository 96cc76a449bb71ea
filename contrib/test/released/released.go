// Package released builds the programs of the released version. Tests use them to show that
// later versions work with these programs and with their data.
package released

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
)

// Commit is the commit of the released version.
const Commit = "d764ad5c439c97bcee815c7cfcad32d112020993"

// version is the version number that is built into the programs.
const version = "0.1.0-442-gd764ad5"

// TB has the methods of testing.TB that Need calls.
type TB interface {
	Helper()
	Context() context.Context
	Skipf(format string, args ...any)
	Fatal(args ...any)
}

// Need returns the directory of the released programs (see Build). It skips the test if the
// history of this clone does not contain the release.
func Need(t TB, root string) string {
	t.Helper()
	if err := exec.CommandContext(t.Context(), "git", "-C", root, "cat-file", "-e", Commit).Run(); err != nil {
		t.Skipf("this clone does not have the released commit %s (run: git fetch --unshallow)", Commit[:7])
	}
	dir, err := Build(t.Context(), root)
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// Build builds the released programs and an artifact for this platform, and returns the
// directory that contains them. root is the root of a checkout, whose history must contain
// Commit. The result is kept in .cache of the checkout, so only the first call builds. The
// artifact is signed with the key of the checkout, so that the checkout's own programs
// accept it.
func Build(ctx context.Context, root string) (string, error) {
	root, err := filepath.Abs(root)
	if err != nil {
		return "", err
	}
	dir := filepath.Join(root, ".cache", "released", Commit[:12])
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	lock, err := os.Create(dir + ".lock")
	if err != nil {
		return "", err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return "", err
	}
	sign := cmp.Or(os.Getenv("FLEET_SIGN_KEY"), filepath.Join(".keys", "artifact-sign"))
	if !filepath.IsAbs(sign) {
		sign = filepath.Join(root, sign)
	}
	key, err := os.ReadFile(sign + ".pub")
	if err != nil {
		return "", fmt.Errorf("cannot read the public key for artifacts (run: make build): %w", err)
	}
	done := filepath.Join(dir, "done") // written when the build is complete; it contains the public key that verifies the artifact
	if have, err := os.ReadFile(done); err == nil && bytes.Equal(have, key) {
		return filepath.Join(dir, "bin"), nil
	}
	script := `set -eu
git -C "$1" archive "$2" | tar -x -C "$3"
mkdir -p -m 700 "$3/.keys"
cp "$6" "$3/.keys/artifact-sign"
cp "$6.pub" "$3/.keys/artifact-sign.pub"
unset FLEET_SIGN_KEY
make -C "$3" -s VERSION="$4" "$5"`
	cmd := exec.CommandContext(ctx, "sh", "-c", script, "sh", root, Commit, dir, version, "artifact-linux-"+runtime.GOARCH, sign)
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("cannot build the released programs: %w: %s", err, out)
	}
	return filepath.Join(dir, "bin"), os.WriteFile(done, key, 0o644)
}
