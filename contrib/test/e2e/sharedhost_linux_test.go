//go:build integration

package e2e

import (
	"context"
	"errors"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

// sharedHost is a lab with one ordinary host, which tests use one after another.
//
// Invariant: an idle host has no file and no process of an earlier test. Such tests act only as dana, so
// it is enough to reset that account. A host is discarded if its test or the reset has failed.
type sharedHost struct {
	lab  *lab.Lab
	host *lab.Host
}

// maxIdleHosts limits the shared hosts that wait for a test.
const maxIdleHosts = 8

// idleHosts has the shared hosts that no test uses at the moment.
var idleHosts = make(chan sharedHost, maxIdleHosts)

// resetDana ends dana's processes, removes her files, and gives her a new service manager.
const resetDana = `set -e
uid=$(id -u dana)
systemctl kill --signal KILL "user-$uid.slice"
systemctl stop "user@$uid.service" "user-runtime-dir@$uid.service"
if ps -o stat=,args= -u dana | grep -v ^Z >&2; then exit 1; fi
find /home/dana /tmp /var/tmp /dev/shm /var/spool/cron -xdev -mindepth 1 -user dana ! -path /home/dana/.ssh ! -path /home/dana/.ssh/authorized_keys -delete
systemctl reset-failed
systemctl start "user@$uid.service"`

// newWorldWithSharedHost returns a new plane and operator, and a host with the empty account dana. The test must not
// reboot the host, change it as root, change the lab's network or add hosts.
func newWorldWithSharedHost(t *testing.T) (*world, *lab.Host) {
	t.Helper()
	lab.Need(t)
	var s sharedHost
	select {
	case s = <-idleHosts:
	default:
		s = bootSharedHost(t)
	}
	t.Cleanup(func() { s.giveBack(t) })
	recordCPUTime(t, s.lab)
	return newWorldIn(t, bin, s.lab, s.lab.PlaneAddr()), s.host
}

// noLog drops the log of a lab that outlives the test that has started it.
type noLog struct{}

func (noLog) Logf(string, ...any) {}

func bootSharedHost(t *testing.T) sharedHost {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), hangAfter)
	defer cancel()

	l, err := lab.New(ctx, noLog{}, lab.Options{Label: "shared host"})
	if err != nil {
		t.Fatal(err)
	}

	h, err := l.Host(ctx, lab.HostSpec{Name: "h1", Accounts: []lab.Account{{Name: "dana"}}})
	if err != nil {
		t.Fatalf("Host failed: %v", errors.Join(err, l.Close()))
	}

	return sharedHost{lab: l, host: h}
}

func (s sharedHost) giveBack(t *testing.T) {
	if s.host.Boots() != 1 || len(s.lab.Hosts()) != 1 {
		t.Error("a test that reboots or adds hosts needs newWorld")
	}

	if !t.Failed() {
		err := s.makeIdle()
		if err == nil {
			return
		}
		t.Log("discarding the shared host:", err)
	}

	if err := s.lab.Close(); err != nil {
		t.Error(err)
	}
}

func (s sharedHost) makeIdle() error {
	if err := s.reset(); err != nil {
		return err
	}
	select {
	case idleHosts <- s:
		return nil
	default:
		return errors.New("enough hosts are idle")
	}
}

func (s sharedHost) reset() error {
	ctx, cancel := context.WithTimeout(context.Background(), pollLimit)
	defer cancel()
	if _, err := s.host.Exec(ctx, "root", "sh", "-c", resetDana); err != nil {
		return err
	}
	return s.host.Ready(ctx)
}

// closeIdleHosts removes the shared hosts after the last test.
func closeIdleHosts() (err error) {
	close(idleHosts)
	for s := range idleHosts {
		err = errors.Join(err, s.lab.Close())
	}
	return err
}

func TestSharedHostKeepsNothingOfEarlierTest(t *testing.T) {
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	w.sh(h, "dana", "touch ~/left /tmp/left /var/tmp/left $XDG_RUNTIME_DIR/left && systemd-run --user sleep infinity")
	w.poll("a reset", sharedHost{lab: w.lab, host: h}.reset)
	if left := w.sh(h, "dana", "find ~ /tmp /var/tmp $XDG_RUNTIME_DIR -maxdepth 1 -name left; pgrep -ax sleep; true"); left != "" {
		t.Errorf("the next test would find:\n%s", left)
	}
}
