//go:build integration

package e2e

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sort"
	"strconv"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/fakeplane"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// statusKiB returns a value of /proc/PID/status in KiB.
func statusKiB(t testing.TB, pid int, key string) float64 {
	t.Helper()
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		t.Fatal(err)
	}

	for line := range strings.Lines(string(b)) {
		if v, ok := strings.CutPrefix(line, key+":"); ok {
			n, err := strconv.ParseFloat(strings.Fields(v)[0], 64)
			if err != nil {
				t.Fatal(err)
			}
			return n
		}
	}

	t.Fatalf("no %s", key)
	return 0
}

// cpu returns the process's user and system time.
func cpu(t testing.TB, pid int) time.Duration {
	t.Helper()
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		t.Fatal(err)
	}
	f := strings.Fields(string(b[bytes.LastIndexByte(b, ')')+1:]))
	u, _ := strconv.Atoi(f[11])
	s, _ := strconv.Atoi(f[12])
	return time.Duration(u+s) * 10 * time.Millisecond
}

func median(v []float64) float64 {
	sort.Float64s(v)
	return v[len(v)/2]
}

// maxIdleRSS is the memory limit of an idle agentd, in KiB.
const maxIdleRSS = 18 << 10

// The memory of two starts differs by up to 300 KiB, with the number of threads and the moment of the last garbage
// collection. The least of several starts shows what the program needs.
func TestIdleAgentNeedsLittleMemory(t *testing.T) {
	tier.NotWithRace(t, "the usual memory use")
	const starts = 5
	for range starts {
		m, p, _ := installed(t)
		m.start()
		p.Await(t, "ten checks", func(s seen) bool { return s.Mark.Seq >= 10 })
		rss := statusKiB(t, m.cmd.Process.Pid, "VmRSS")
		t.Logf("after ten checks: VmRSS %.0f KiB, RssAnon %.0f KiB, threads %.0f, CPU %v", rss,
			statusKiB(t, m.cmd.Process.Pid, "RssAnon"), statusKiB(t, m.cmd.Process.Pid, "Threads"), cpu(t, m.cmd.Process.Pid))
		if rss <= maxIdleRSS {
			return
		}
	}

	t.Fatalf("VmRSS was above %d KiB in each of %d starts", maxIdleRSS, starts)
}

func TestBinariesAreSmall(t *testing.T) {
	tier.NotWithRace(t, "the usual sizes")
	t.Parallel()
	for name, limit := range map[string]int64{"agentd": 14<<20 + 512<<10, "agentd-shim": 4<<20 + 512<<10} {
		st, err := os.Stat(filepath.Join(bin, name))
		if err != nil {
			t.Fatal(err)
		}
		t.Logf("%s: %d bytes", name, st.Size())
		if st.Size() > limit {
			t.Errorf("%s has %d bytes, more than %d", name, st.Size(), limit)
		}
	}
}

// benchMachine returns a running machine for a benchmark.
func benchMachine(b *testing.B) (*machine, *fakeplane.Plane) {
	b.Helper()
	p, doc := fakeplane.Start(b)
	m := newMachine(b)
	m.install(doc)
	m.start()
	return m, p
}

// BenchmarkExecTrue measures one whole session over the agent's socket: create, stream,
// exit.
func BenchmarkExecTrue(b *testing.B) {
	m, _ := benchMachine(b)
	c := m.client()
	var took []float64
	for b.Loop() {
		began := time.Now()
		_, exit, err := c.RunSession(b.Context(), wire.SessionRequest{Argv: []string{"true"}}, agentclient.Attachment{})
		if err != nil || exit.Code != 0 {
			b.Fatalf("RunSession: got exit %+v, error %v; want exit code 0 and no error", exit, err)
		}
		took = append(took, float64(time.Since(began).Microseconds())/1000)
	}

	b.ReportMetric(median(took), "ms-median")
}

// loggedIn is a machine whose clients use a token from agentd login.
type loggedIn struct {
	*machine
	token secret.Text
}

func (l loggedIn) Token(context.Context, bool) (secret.Text, error) { return l.token, nil }

// BenchmarkLogin measures how long `agentd login` takes to read the login environment, and how long a session takes
// with and without that environment.
func BenchmarkLogin(b *testing.B) {
	m, _ := benchMachine(b)
	plain, login := m.client(), agentclient.New(loggedIn{m, secret.FromString(strings.TrimSpace(m.must("", "login")))})
	defer login.Close()

	run := func(c *agentclient.Client) {
		if _, exit, err := c.RunSession(b.Context(), wire.SessionRequest{Argv: []string{"true"}}, agentclient.Attachment{}); err != nil || exit.Code != 0 {
			b.Fatalf("RunSession: got exit %+v, error %v; want exit code 0 and no error", exit, err)
		}
	}

	steps := map[string]func(){"ms-read": func() { m.must("", "login") }, "ms-session-plain": func() { run(plain) }, "ms-session-login": func() { run(login) }}
	took := map[string][]float64{}
	for b.Loop() {
		for name, step := range steps {
			began := time.Now()
			step()
			took[name] = append(took[name], float64(time.Since(began).Microseconds())/1000)
		}
	}

	for name, times := range took {
		b.ReportMetric(median(times), name)
	}
}

// BenchmarkShimMemory measures the memory of the session host of a waiting session.
func BenchmarkShimMemory(b *testing.B) {
	m, _ := benchMachine(b)
	c := m.client()
	var rss []float64
	for b.Loop() {
		s, err := c.CreateSession(b.Context(), wire.SessionRequest{Argv: []string{"sleep", "1000"}})
		if err != nil {
			b.Fatal(err)
		}
		lock, err := os.ReadFile(m.data + "/sessions/" + s.ID + "/lock")
		if err != nil {
			b.Fatal(err)
		}
		pid, _ := strconv.Atoi(strings.TrimSpace(string(lock)))
		rss = append(rss, statusKiB(b, pid, "VmRSS"))
		c.Signal(b.Context(), s.ID, "KILL")
	}

	b.ReportMetric(median(rss), "KiB-median")
}

// BenchmarkStreamOutput measures the throughput of output from the command to the client.
func BenchmarkStreamOutput(b *testing.B) {
	m, _ := benchMachine(b)
	c := m.client()
	const size = 64 << 20
	b.SetBytes(size)

	for b.Loop() {
		var out counting
		_, exit, err := c.RunSession(b.Context(), wire.SessionRequest{
			Argv: []string{"head", "-c", strconv.Itoa(size), "/dev/zero"},
		}, agentclient.Attachment{Stdout: &out})
		if err != nil || exit.Code != 0 || out != size {
			b.Fatalf("RunSession: got exit %+v, error %v, output %v; want exit code 0, output %v and no error", exit, err, out, size)
		}
	}
}

// BenchmarkAgentIdle measures the memory and processor time of an idle agent.
func BenchmarkAgentIdle(b *testing.B) {
	m, p := benchMachine(b)
	p.Await(b, "twenty checks", func(s seen) bool { return s.Mark.Seq == 20 })
	began, n := cpu(b, m.cmd.Process.Pid), len(p.Seen())
	for b.Loop() {
		want := len(p.Seen()) + 10
		p.Await(b, "ten more checks", func(seen) bool { return len(p.Seen()) >= want })
	}
	b.ReportMetric(statusKiB(b, m.cmd.Process.Pid, "VmRSS"), "KiB-RSS")
	b.ReportMetric(float64((cpu(b, m.cmd.Process.Pid)-began).Microseconds())/float64(len(p.Seen())-n), "us-CPU/check")
}
