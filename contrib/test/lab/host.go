//go:build linux

package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/contrib/test/instrument"
)

// Host is one machine of a lab. Its methods are safe for concurrent use, except those that
// turn it on or off.
type Host struct {
	lab      *Lab
	n        int
	spec     HostSpec
	dir      string
	cgroups  []string
	hostKeys []string
	images   []image // empty without a Layout

	mu     sync.Mutex
	boot   *boot
	bootMS int64
}

// boot is one run of the host, from power on to power off. It can include reboots.
type boot struct {
	done chan struct{} // closed when nspawn has ended and will not be started again
	pid  int           // PID of the host's init on this machine, or 0; guarded by Host.mu
	init *os.File      // pidfd of init, safe against PID reuse; guarded by Host.mu
	n    int           // number of starts of init; guarded by Host.mu
	err  error         // why the run ended unexpectedly; valid after the channel done is closed
}

// rebootStatus is the exit status of nspawn with --keep-unit if the container asked for a
// reboot.
const rebootStatus = 133

// Signals to PID 1, see systemd(1). Their numbers count from glibc's SIGRTMIN.
const (
	signalPowerOff = syscall.Signal(34 + 4)
	signalReboot   = syscall.Signal(34 + 5)
)

// Host creates a host, boots it and waits until accounts can log in.
func (l *Lab) Host(ctx context.Context, spec HostSpec) (*Host, error) {
	spec, err := spec.complete()
	if err != nil {
		return nil, err
	}

	began := time.Now()
	h, err := l.addHost(spec)
	if err != nil {
		return nil, err
	}

	connect := l.connectHost
	if spec.IPv6Only {
		connect = l.connectHost6
	}

	if err := connect(ctx, h.n); err != nil {
		return nil, fmt.Errorf("cannot connect host %s: %w", spec.Name, err)
	}
	if err := h.allow(ctx); err != nil {
		return nil, fmt.Errorf("cannot connect host %s: %w", spec.Name, err)
	}
	if err := h.makeDisk(ctx); err != nil {
		return nil, err
	}

	if h.cgroups, err = makeCgroups(l.linkName(), fmt.Sprintf("h%d", h.n)); err != nil {
		return nil, err
	}
	if err := h.Start(ctx); err != nil {
		return nil, err
	}

	took := time.Since(began)
	h.mu.Lock()
	h.bootMS = took.Milliseconds()
	h.mu.Unlock()

	l.log.Logf("lab %d: host %s is up at %s after %v", l.id, spec.Name, h.Addr(), took.Round(time.Millisecond))
	return h, h.note()
}

// addHost registers the host and gives it a number.
func (l *Lab) addHost(spec HostSpec) (*Host, error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.closed {
		return nil, errors.New("cannot make host: the lab is closed")
	}
	if len(l.hosts) == maxHosts {
		return nil, fmt.Errorf("cannot make host: the lab already has %d hosts", maxHosts)
	}

	for _, other := range l.hosts {
		if other.spec.Name == spec.Name {
			return nil, fmt.Errorf("cannot make host: %s already exists", spec.Name)
		}
	}

	h := &Host{lab: l, n: len(l.hosts), spec: spec}
	h.dir = filepath.Join(l.dir, fmt.Sprintf("h%d", h.n))
	l.hosts = append(l.hosts, h)
	return h, nil
}

// h.allow adds the host to the rules of the router, if its HostSpec has a value for Hidden or
// From. These fields control who can reach the host.
func (h *Host) allow(ctx context.Context) error {
	var rules []string
	if h.spec.Hidden {
		rules = append(rules, "add element ip lab hidden { "+h.Addr()+" }")
	}

	for _, name := range h.spec.From {
		hosts := h.lab.Hosts()
		i := slices.IndexFunc(hosts, func(o *Host) bool { return o.spec.Name == name && o != h })
		if i < 0 {
			return fmt.Errorf("the field From names %q, which is not another host of this lab", name)
		}
		rules = append(rules, "add element ip lab allowed { "+hosts[i].Addr()+" . "+h.Addr()+" }")
	}

	if len(rules) == 0 {
		return nil
	}

	return h.lab.nft(ctx, rules...)
}

// Name returns the host's name.
func (h *Host) Name() string { return h.spec.Name }

// Addr returns the host's address. Its SSH server listens there, on port 22 unless
// SSHDConfig sets another one.
func (h *Host) Addr() string {
	if h.spec.IPv6Only {
		return hostAddr6(h.lab.id, h.n)
	}
	return hostAddr(h.lab.id, h.n)
}

// Accounts returns the host's accounts, with all defaults filled in.
func (h *Host) Accounts() []Account { return slices.Clone(h.spec.Accounts) }

// HostKeys returns the public host keys, as "type base64".
func (h *Host) HostKeys() []string { return slices.Clone(h.hostKeys) }

// KnownHosts returns known_hosts lines with all of the host's keys.
func (h *Host) KnownHosts() string {
	var out strings.Builder
	for _, key := range h.hostKeys {
		out.WriteString(h.Addr() + " " + key + "\n")
	}
	return out.String()
}

// Root returns the path of the host's disk on this machine. Files there can be read and
// written whether the host is on or off. The host's /run and /tmp are not included.
func (h *Host) Root() string { return h.root() }

// Changes returns the directory with the files that differ between the host's disk and this machine.
// Callers must only read it.
func (h *Host) Changes() string { return h.dir + "/upper" }

func (h *Host) root() string { return h.dir + "/merged" }

// PID returns the PID of the host's init on this machine, or 0 while the host is off.
func (h *Host) PID() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.boot == nil {
		return 0
	}
	return h.boot.pid
}

// Start turns the host on with its existing disk, and waits until accounts can log in. It fails
// if the host is already on.
func (h *Host) Start(ctx context.Context) error {
	h.mu.Lock()
	if b := h.boot; b != nil && !isDone(b.done) {
		h.mu.Unlock()
		return fmt.Errorf("cannot start host %s: it is already on", h.spec.Name)
	}
	b := &boot{done: make(chan struct{})}
	h.boot = b
	go h.supervise(b)
	h.mu.Unlock()
	return h.ready(ctx, 0)
}

// Ready waits until accounts can log in.
func (h *Host) Ready(ctx context.Context) error { return h.ready(ctx, 0) }

// Boots returns how often the host has booted since the last Start.
func (h *Host) Boots() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.boot == nil {
		return 0
	}
	return h.boot.n
}

// ReadyAfter waits until the host has booted again and accounts can log in. boots is the result
// of Boots before the reboot. Use ReadyAfter if a command on the host causes the reboot.
func (h *Host) ReadyAfter(ctx context.Context, boots int) error { return h.ready(ctx, boots) }

// Reboot restarts the host cleanly and waits until accounts can log in again.
func (h *Host) Reboot(ctx context.Context) error {
	boots := h.Boots()
	if err := h.signal(signalReboot); err != nil {
		return fmt.Errorf("cannot reboot host %s: %w", h.spec.Name, err)
	}
	return h.ready(ctx, boots)
}

// PowerOff shuts the host down cleanly and waits until it is off.
func (h *Host) PowerOff(ctx context.Context) error { return h.stop(ctx, signalPowerOff) }

// PowerCut kills all processes of the host at once. The directories of the host's Layout lose what was not
// flushed. All other files are kept.
func (h *Host) PowerCut(ctx context.Context) error {
	if err := h.stop(ctx, syscall.SIGKILL); err != nil {
		return err
	}
	return h.cutImages(ctx)
}

// Suspend freezes all processes of the host until Resume is called. The host's clocks continue,
// including the monotonic clock.
func (h *Host) Suspend() error { return freeze(h.cgroups, true) }

// Resume undoes Suspend.
func (h *Host) Resume() error { return freeze(h.cgroups, false) }

func (h *Host) stop(ctx context.Context, sig syscall.Signal) error {
	h.mu.Lock()
	b := h.boot
	h.mu.Unlock()

	if b == nil || isDone(b.done) {
		return nil
	}
	if err := h.signal(sig); err != nil {
		return fmt.Errorf("cannot power off host %s: %w", h.spec.Name, err)
	}

	select {
	case <-b.done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("cannot power off host %s: it still runs: %w", h.spec.Name, context.Cause(ctx))
	}
}

func (h *Host) signal(sig syscall.Signal) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.boot == nil || h.boot.init == nil {
		return errors.New("the host is off")
	}
	return unix.PidfdSendSignal(int(h.boot.init.Fd()), sig, nil, 0)
}

// h.wait returns when the host is off and its supervisor has ended, or when ctx ends.
func (h *Host) wait(ctx context.Context) {
	h.mu.Lock()
	b := h.boot
	h.mu.Unlock()
	if b == nil {
		return
	}
	select {
	case <-b.done:
	case <-ctx.Done():
	}
}

// supervise runs nspawn until the host is off, and runs it again after each reboot.
func (h *Host) supervise(b *boot) {
	defer close(b.done)
	for {
		status, err := h.runOnce(b)
		if err := h.note(); err != nil {
			h.lab.log.Logf("lab %d: %v", h.lab.id, err)
		}
		if status != rebootStatus || isDone(h.lab.closing) {
			b.err = err
			return
		}
	}
}

// runOnce boots the host, waits until it ends, and returns nspawn's exit status.
func (h *Host) runOnce(b *boot) (int, error) {
	console, err := os.OpenFile(h.dir+"/console.log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return -1, fmt.Errorf("cannot open console: %w", err)
	}
	defer console.Close()

	var script strings.Builder
	for _, dir := range h.cgroups {
		fmt.Fprintf(&script, "echo $$ >%s/cgroup.procs || exit 1\n", dir)
	}

	script.WriteString(`exec systemd-nspawn "$@"`)
	cmd := exec.Command("sh", "-c", script.String(), "nspawn",
		"--quiet", "--register=no", "--keep-unit", "--settings=no", "--link-journal=no",
		"--resolv-conf=off", "--timezone=off", "--console=pipe",
		"--machine="+fmt.Sprintf("%s-%s", h.lab.linkName(), h.spec.Name), "--hostname="+h.spec.Name,
		"--network-namespace-path="+h.lab.namespace(fmt.Sprintf("h%d", h.n)),
		"-D", h.root())

	if os.Getenv(instrument.Variable) != "" {
		cmd.Args = append(cmd.Args, "--bind="+instrument.Dir+":"+instrument.LabMount)
	}
	if h.spec.NetAdmin {
		cmd.Args = append(cmd.Args, "--capability=CAP_NET_ADMIN")
	}

	if h.spec.NoSystemd {
		cmd.Args = append(cmd.Args, "/"+initPath, "init")
	} else {
		cmd.Args = append(cmd.Args, "-b")
	}

	cmd.Dir = "/"
	cmd.Env = []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
	if h.spec.Debian13 { // its systemd does not boot with cgroup v1
		cmd.Env = append(cmd.Env, "SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1")
	}

	cmd.Stdout, cmd.Stderr = console, console
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return -1, fmt.Errorf("cannot start nspawn: %w", err)
	}

	gone := make(chan struct{})
	found := make(chan struct{})
	go func() {
		defer close(found)
		h.findInit(b, cmd.Process.Pid, gone)
	}()

	err = cmd.Wait()
	close(gone)
	<-found

	h.mu.Lock()
	defer h.mu.Unlock()

	if b.init != nil {
		b.init.Close()
	}

	b.pid, b.init = 0, nil
	return cmd.ProcessState.ExitCode(), err
}

func isDone(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
