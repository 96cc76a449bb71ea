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

	"fleet.example/fleet/contrib/test/programs"
)

// A release is built once for each Go version, in the user's cache directory, which all clones share. Each clone has a key
// of its own for artifacts, so it gets a copy in which only fleet-host and the artifact's signature differ.

// buildScript builds a release with its own Makefile. The flags in SMALL only shrink agentd, and would compile most
// packages again.
const buildScript = `git -C "$root" archive "$commit" | tar -x -C "$built"
make -C "$built" -s VERSION="$version" SMALL= "artifact-linux-$arch"`

// noInlining is a flag for go build that compiles a release's own packages a third faster. Its libraries keep the
// checkout's flags, so they come from Go's cache if their versions match. The quotes suit both GOFLAGS and a shell.
const noInlining = `'-gcflags=fleet.example/fleet/...=-l -dwarf=false'`

// signScript copies the built programs to $1, and makes them use the key $2.
const signScript = `agent=.cache/cross/linux-$arch
cd "$built"
tar -c --exclude=bin/artifacts bin "$agent" | tar -x -C "$1"
CGO_ENABLED=0 go build -tags urfave_cli_no_docs -trimpath -buildvcs=false -o "$1/bin/" \
  -ldflags "-s -w -X main.version=$version -X 'main.artifactSigner=$(cut -d' ' -f1,2 "$2.pub")'" ./cmd/fleet-host
cd "$1"
bin/fleet-plugins lock bin
bin/fleet-host artifact build "$agent" --os linux --arch "$arch" --as "$version" --sign-key "$2" --out bin/artifacts`

// install puts the programs and an artifact into dir, unless an earlier call has done so. The artifact is signed with
// the key of the checkout at root, so that the checkout's own programs accept it.
func (r Release) install(ctx context.Context, root, dir string) error {
	keyFile, err := signKey(ctx, root)
	if err != nil {
		return err
	}

	key, err := os.ReadFile(keyFile + ".pub")
	if err != nil {
		return fmt.Errorf("cannot read the public key for artifacts (run: make build): %w", err)
	}

	return fillOnce(dir, key, func() error {
		built, err := r.build(ctx, root)
		if err != nil {
			return err
		}
		return r.runScript(ctx, signScript, root, built, dir, keyFile)
	})
}

// build returns the directory in the cache that has the release's source and programs.
func (r Release) build(ctx context.Context, root string) (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	built := filepath.Join(cache, "fleet-tests", "released", r.Name()+"-"+runtime.Version()+"-"+runtime.GOARCH)
	return built, fillOnce(built, []byte(runtime.Version()), func() error {
		return r.runScript(ctx, buildScript, root, built)
	})
}

func (r Release) runScript(ctx context.Context, script, root, built string, args ...string) error {
	cmd := exec.CommandContext(ctx, "sh", append([]string{"-euc", script, "sh"}, args...)...)
	// Later runs with other settings reuse the result.
	cmd.Env = append(os.Environ(), "FLEET_SIGN_KEY=", "MAKEFLAGS=", "GOEXPERIMENT=")
	// Newer Makefiles override the -gcflags in GOFLAGS, and then append FLEET_INSTRUMENT.
	cmd.Env = append(cmd.Env, "GOFLAGS="+os.Getenv("GOFLAGS")+" "+noInlining, "FLEET_INSTRUMENT="+noInlining)
	cmd.Env = append(cmd.Env, "root="+root, "built="+built, "commit="+r.Commit, "version="+r.Version, "arch="+runtime.GOARCH)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("cannot build the programs of release %s: %w: %s", r.Name(), err, out)
	}
	return nil
}

// fillOnce calls fill, unless a process has filled dir for the same stamp. Concurrent calls take turns.
func fillOnce(dir string, stamp []byte, fill func() error) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}

	unlock, err := programs.Lock(dir)
	if err != nil {
		return err
	}
	defer unlock()

	done := filepath.Join(dir, "done")
	if have, err := os.ReadFile(done); err == nil && bytes.Equal(have, stamp) {
		return nil
	}

	os.Remove(done) // an interrupted call must not leave the earlier stamp
	if err := fill(); err != nil {
		return err
	}

	return os.WriteFile(done, stamp, 0o644)
}

// signKey returns the path of the checkout's key for artifacts. It creates the key, which a fresh clone lacks.
func signKey(ctx context.Context, root string) (string, error) {
	unlock, err := programs.Lock(root) // the tests of other packages may create the key at the same time
	if err != nil {
		return "", err
	}
	defer unlock()

	const own = ".keys/artifact-sign"
	if out, err := exec.CommandContext(ctx, "make", "-s", "-C", root, own).CombinedOutput(); err != nil {
		return "", fmt.Errorf("cannot create the key for artifacts: %w: %s", err, out)
	}

	key := cmp.Or(os.Getenv("FLEET_SIGN_KEY"), own)
	if filepath.IsAbs(key) {
		return key, nil
	}

	return filepath.Join(root, key), nil
}
