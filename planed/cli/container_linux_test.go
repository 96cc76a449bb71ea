//go:build integration

package cli_test

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/contrib/test/tier"
)

// pod imitates a container of contrib/container/Containerfile in Kubernetes. The process has its own namespaces for
// the network and for process IDs, an account without a name, and a root directory that contains only planed and the mounts.
type pod struct {
	t    *testing.T
	root string
	env  []string
}

const (
	podUser    = 65532
	podFSGroup = 1000730000
)

func newPod(t *testing.T) *pod {
	if os.Geteuid() != 0 || exec.Command("unshare", "--net", "--pid", "--fork", "true").Run() != nil {
		t.Skip("namespaces need root")
	}

	p := &pod{t: t, root: t.TempDir()}
	image := fileText(t, "../../contrib/container/Containerfile")
	p.env = strings.Fields(regexp.MustCompile(`(?m)^ENV (.*)`).FindStringSubmatch(image)[1])
	succeed(t, os.Chmod(p.root, 0o755))
	for _, dir := range []string{"usr/bin", "data", "secrets/..data"} {
		succeed(t, os.MkdirAll(filepath.Join(p.root, dir), 0o755))
	}

	succeed(t, programs.WriteExecutable(filepath.Join(p.root, "usr/bin/planed"), []byte(fileText(t, binary()))))
	succeed(t, os.Chmod(filepath.Join(p.root, "usr/bin/planed"), 0o755))
	return p
}

// mount does to the volume what the kubelet does before each start.
func (p *pod) mount() {
	succeed(p.t, filepath.Walk(filepath.Join(p.root, "data"), func(path string, st fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		succeed(p.t, os.Chown(path, -1, podFSGroup))
		if st.IsDir() {
			return os.Chmod(path, st.Mode()|0o770|fs.ModeSetgid)
		}
		return os.Chmod(path, st.Mode()|0o660)
	}))
}

func (p *pod) command(args ...string) *exec.Cmd {
	cmd := exec.Command("/usr/bin/planed", args...)
	cmd.Dir = "/"
	cmd.Env = p.env
	cmd.SysProcAttr = &syscall.SysProcAttr{Chroot: p.root, Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWPID,
		Credential: &syscall.Credential{Uid: podUser, Gid: podUser, Groups: []uint32{podFSGroup}}}
	return cmd
}

func (p *pod) run(args ...string) {
	p.t.Helper()
	if out, err := p.command(args...).CombinedOutput(); err != nil {
		p.t.Fatalf("planed %s: %v\n%s", args[0], err, out)
	}
}

func TestPlaneRunsUnderConditionsOfPod(t *testing.T) {
	tier.NotWithRace(t, "static linking")
	t.Parallel()
	p := newPod(t)
	token := filepath.Join(p.root, "secrets/..data/gate")
	wantExit(t, 0, "", "gate", "new", token)
	succeed(t, os.Chown(token, 0, podFSGroup))
	succeed(t, os.Chmod(token, 0o440))
	succeed(t, os.Symlink("..data/gate", filepath.Join(p.root, "secrets/gate")))
	succeed(t, os.WriteFile(filepath.Join(p.root, "planed.conf"), []byte("gate-token-file = /secrets/gate\naudit-sink = -\n"), 0o644))
	p.env = append(p.env, "PLANED_CONFIG=/planed.conf", "PLANED_METRICS_LISTEN=:9464", "PLANED_METRICS_REMOTE=true")
	p.mount()
	p.run("init", "--url", "https://fleet.example.org", "--owner", "dana")

	for range 2 {
		p.mount()
		var stdout, log programs.Output
		serve := p.command("serve")
		serve.Stdout = &stdout
		serve.Stderr = &log

		succeed(t, serve.Start())
		t.Cleanup(func() { serve.Process.Kill() })

		if !programs.Await(2*time.Minute, func() bool { return strings.Contains(log.String(), `"@message":"serving"`) }) {
			t.Fatalf("the plane does not serve: %s", &log)
		}

		p.run("recover-owner")
		if !programs.Await(2*time.Minute, func() bool { return strings.Contains(stdout.String(), "local:recover-owner") }) {
			t.Fatalf("standard output has no audit entry: %s", &stdout)
		}

		succeed(t, serve.Process.Signal(syscall.SIGTERM))
		succeed(t, serve.Wait())
	}
}

func TestRemoteMetricsListenerServesNoProfiles(t *testing.T) {
	t.Parallel()
	addr := "127.0.0.1:" + freePort(t)
	newPlane(t, "--metrics-listen", addr, "--metrics-remote")
	for path, want := range map[string]int{"/metrics": 200, "/debug/pprof/heap": 404} {
		if status, _ := fetchUnverified(t, "http://"+addr+path); status != want {
			t.Errorf("%s: status %d, want %d", path, status, want)
		}
	}
}
