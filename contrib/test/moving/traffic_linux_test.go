//go:build integration

package moving_test

import (
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/core/protocol/wire"
)

const (
	checkInsPerMonth = 30 * 24 * 60 * 2
	// checkInBudget is what a check-in can cost, in bytes, if a month is to cost 50 MB.
	checkInBudget = 50e6 / checkInsPerMonth
)

// BenchmarkIdleTraffic counts the IP bytes that idle machines send and receive at the default interval. One iteration
// is one check-in of each machine. The mean includes the check-ins whose body changed, so it needs an idle computer.
func BenchmarkIdleTraffic(b *testing.B) {
	old := released.Latest.Need(b)
	agentd := withoutBlockers(b, bin)
	meters := map[string]*meter{}
	for name, w := range map[string]*world{
		"kept":      newWorldOf(b, "planed", agentd),
		"kept-gate": newWorldOf(b, "planed", agentd, "--gate-token-file", gateFile(b)),
		"new":       newWorldOf(b, "planed", agentd, "--keep-connections", "0"),
		"released":  newWorldOf(b, old.Planed(), withoutBlockers(b, old.AgentDir)),
	} {
		a := w.agent("box", readFile(b, w.data+"/root.pem"))
		a.stop() // an agent that sees the plane restart sends full check-ins for a while
		paced := slices.Index(w.args, "--check-interval")
		w.args = slices.Delete(w.args, paced, paced+4)
		meters[name] = w.meter(5 * time.Second)
		a.process = run(b, &a.log, w.env, w.agentd, "run", "--data", a.data, "--runtime", a.run)
	}

	for _, m := range meters {
		m.next(b) // the first check-in opens the connection
		m.next(b) // the second one reports the first run of the probes
	}

	costs := map[string][]int{}
	for b.Loop() {
		for name, m := range meters {
			costs[name] = append(costs[name], m.next(b))
		}
	}

	b.ReportMetric(0, "ns/op")
	for name, all := range costs {
		sum := 0
		for _, cost := range all {
			sum += cost
		}
		b.Log(name, all)
		b.ReportMetric(float64(slices.Min(all)), name+"-least-B/check")
		b.ReportMetric(float64(sum)/float64(len(all))*checkInsPerMonth/1e6, name+"-MB/month")
	}
}

// BenchmarkWaitingTraffic compares the IP bytes of machines that wait with those of one at rest, at the default interval.
// One iteration takes 30 seconds. The count begins as soon as the order is submitted.
func BenchmarkWaitingTraffic(b *testing.B) {
	meters := map[string]*meter{}
	before := map[string]int{}
	for _, name := range []string{"canary", "window", "rest"} { // the first ones are counted for a little longer
		w := defaultWorld(b)
		w.agentd = withoutBlockers(b, bin)
		m := w.meter(5 * time.Second)
		box := w.readyForOrders("box")

		detach := []string{"run", "--all", "--sign-key", w.key, "--detach"}
		switch name {
		case "window":
			w.must("fleet", append(detach, "--not-before", "20h", "--", "true")...)
		case "canary": // the canary's own traffic must not count, so it goes silent, and the batch pauses after five minutes
			canary := w.readyForOrders("canary")
			box.process.cmd.Process.Signal(syscall.SIGSTOP)
			started := b.TempDir() + "/started"
			w.must("fleet", append(detach, "--canary", "1", "--", "sh", "-c", `touch "$0"; sleep 5`, started)...)
			w.poll("the start of the canary", func() error { _, err := os.Stat(started); return err })
			canary.process.end(syscall.SIGKILL)
			box.process.cmd.Process.Signal(syscall.SIGCONT)
		}

		meters[name] = m
		before[name] = m.total()
	}

	for b.Loop() {
		time.Sleep(30 * time.Second)
	}

	b.ReportMetric(0, "ns/op")
	for name, m := range meters {
		b.ReportMetric(float64(m.total()-before[name]), name+"-B")
	}
}

func TestIdleCheckInFitsBudget(t *testing.T) { // R45
	t.Parallel()
	w := newWorldOf(t, "planed", withoutBlockers(t, bin), "--gate-token-file", gateFile(t))
	w.agent("box", readFile(t, w.data+"/root.pem"))
	m := w.meter(500 * time.Millisecond)
	m.awaitShortCheckIn(w)
	w.must("fleet", "rotate", "box", "--wait", "--timeout", "2m") // news reaches a machine that sends short check-ins
}

func TestShortCheckInsSurviveRollbackOfPlane(t *testing.T) { // R45
	t.Parallel()
	old := released.Latest.Need(t)
	w := newWorldOf(t, old.Planed(), withoutBlockers(t, bin))
	w.agent("box", readFile(t, w.data+"/root.pem"))
	w.planed = "planed"
	m := w.meter(500 * time.Millisecond)
	m.awaitShortCheckIn(w)

	w.plane.end(syscall.SIGTERM)
	w.planed = old.Planed()
	w.serve()
	since := time.Now()
	w.poll("a check at the released plane", func() error {
		if got := w.show("box"); got.Presence != wire.Present || got.LastCheck.Before(since) {
			return errorf("the machine is %s, and its last check was at %s", got.Presence, got.LastCheck)
		}
		return nil
	})
}

func gateFile(t testing.TB) string {
	file := t.TempDir() + "/gate"
	(&world{t: t}).must("planed", "gate", "new", file)
	return file
}

// meter forwards connections to the plane, and reads from the kernel how many IP bytes they have carried. It counts
// as on a link with IPv4, TCP timestamps and an MTU of 1,500 bytes. Each connection has two sockets here, and only
// one of them sees the keep-alives of either end, so the meter takes the higher count.
type meter struct {
	quiet time.Duration // a silence of this length separates two check-ins
	costs chan int      // the bytes from the start of one check-in to the start of the next

	mu     sync.Mutex
	open   map[*net.TCPConn]*net.TCPConn // the plane's side by the machine's side
	closed int                           // bytes of the connections that have ended
	before int                           // all bytes before the latest check-in
	active time.Time
	counts func(net.Conn) bool // nil for all connections
}

// meter restarts the plane at another address, and puts a meter at the plane's URL.
func (w *world) meter(quiet time.Duration) *meter {
	w.plane.end(syscall.SIGTERM)
	listen := slices.Index(w.args, "--listen") + 1
	front, back := w.args[listen], freeAddr(w.t)
	w.args[listen] = back
	w.serve()
	return w.meterAt(front, back, quiet, func() { w.plane.end(syscall.SIGKILL) })
}

// meterAt puts a meter in front of a server, which endServer() ends.
func (w *world) meterAt(front, back string, quiet time.Duration, endServer func()) *meter {
	config := net.ListenConfig{KeepAlive: -1, Control: ethernetSegments}

	l, err := config.Listen(w.t.Context(), "tcp", front)
	if err != nil {
		w.t.Fatal(err)
	}

	m := &meter{quiet: quiet, costs: make(chan int, 1024), open: map[*net.TCPConn]*net.TCPConn{}}
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			near, err := l.Accept()
			if err != nil {
				return
			}
			wg.Go(func() { m.pass(near.(*net.TCPConn), back) })
		}
	})
	w.t.Cleanup(func() {
		l.Close()
		endServer() // this ends the connections
		wg.Wait()
	})

	return m
}

func ethernetSegments(_, _ string, c syscall.RawConn) (err error) {
	c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_MAXSEG, 1460) })
	return err
}

func (m *meter) pass(near *net.TCPConn, to string) {
	defer near.Close()
	m.noteActivity()
	dialer := net.Dialer{KeepAlive: -1, Control: ethernetSegments}
	conn, err := dialer.Dial("tcp", to)
	if err != nil {
		return
	}
	defer conn.Close()

	far := conn.(*net.TCPConn)
	m.mu.Lock()
	if m.counts == nil || m.counts(near) {
		m.open[near] = far
	}
	m.mu.Unlock()

	var wg sync.WaitGroup
	wg.Go(func() {
		io.Copy(toPlane{m, far}, near)
		far.CloseWrite()
	})

	io.Copy(struct{ io.Writer }{near}, far)
	near.CloseWrite()
	near.SetReadDeadline(time.Now().Add(time.Second))
	wg.Wait()

	m.mu.Lock()
	defer m.mu.Unlock()

	if m.open[near] != nil {
		m.closed += max(ipBytes(near), ipBytes(far))
	}
	delete(m.open, near)
}

// countOnly chooses which new connections count.
func (m *meter) countOnly(counts func(net.Conn) bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.counts = counts
}

// toPlane is the plane's side of a connection.
type toPlane struct {
	m   *meter
	far net.Conn
}

func (w toPlane) Write(b []byte) (int, error) {
	w.m.noteActivity()
	return w.far.Write(b)
}

// noteActivity reports the cost of the previous check if a new one starts. The machine's side has then received the
// start of the new check-in already, which evens out from one check-in to the next.
func (m *meter) noteActivity() {
	m.mu.Lock()
	defer m.mu.Unlock()

	silent := time.Since(m.active)
	m.active = time.Now()
	if silent < m.quiet {
		return
	}

	total := m.totalLocked()
	if m.before > 0 {
		select {
		case m.costs <- total - m.before:
		default:
		}
	}
	m.before = total
}

// total returns the bytes of all connections so far.
func (m *meter) total() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.totalLocked()
}

func (m *meter) totalLocked() int {
	total := m.closed
	for near, far := range m.open {
		total += max(ipBytes(near), ipBytes(far))
	}
	return total
}

// next returns the cost of the oldest check that it has not returned yet.
func (m *meter) next(t testing.TB) int {
	select {
	case cost := <-m.costs:
		return cost
	case <-time.After(eventTimeout):
		t.Fatal("the machine sends no check")
		return 0
	}
}

// awaitShortCheckIn waits for two checks in a row that fit the budget.
func (m *meter) awaitShortCheckIn(w *world) {
	w.t.Helper()
	w.poll("a short check", func() error {
		if cost := max(m.next(w.t), m.next(w.t)); float64(cost) > checkInBudget {
			return errorf("a check costs %d bytes", cost)
		}
		return nil
	})
}

func ipBytes(c *net.TCPConn) (total int) {
	const headers = 20 + 32
	raw, err := c.SyscallConn()
	if err != nil {
		return 0
	}
	raw.Control(func(fd uintptr) {
		if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			total = int(info.Bytes_sent+info.Bytes_received) + headers*int(info.Segs_in+info.Segs_out)
		}
	})
	return total
}
