package main

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/client/mint"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/frame"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/workstation/localstate"
)

const (
	starts    = 101 // minimum number of measured session starts of each kind
	startRest = 20 * time.Millisecond
	together  = 8 // number of sessions that run at once, so that only some of them can reuse a session host
	// filled is the size of a session's output in bytes. It is larger than the session's spool.
	filled       = 256 << 20
	streamed     = 256 << 20
	sessionLimit = 10 * time.Minute
)

// sessions measures the start of sessions, the memory of session hosts, the echo of keystrokes
// and the output throughput.
func sessions(ctx context.Context, b *bench) (err error) {
	ctx, cancel := context.WithTimeout(ctx, sessionLimit)
	defer cancel()

	h, err := b.farHost(ctx, lab.HostSpec{})
	if err != nil {
		return err
	}

	// ObscureKeystrokeTiming is off, because ssh would otherwise delay keystrokes to hide their
	// timing.
	file, err := b.boxConfig(h, "  IgnoreUnknown ObscureKeystrokeTiming\n  ObscureKeystrokeTiming no\n")
	if err != nil {
		return err
	}

	if err := b.plane(ctx); err != nil {
		return err
	}
	if err := b.do("fleet", "install", "box", "-F", file, "--name", "box", "--trust", "known_hosts"); err != nil {
		return err
	}

	a, err := b.onHost(h)
	if err != nil {
		return err
	}
	defer a.client.Close()

	if err := a.starts(ctx); err != nil {
		return err
	}
	defer b.disconnect()
	if err := b.reconnectAt(lab.Distance{}); err != nil {
		return err
	}

	if err := b.streams(ctx, file); err != nil {
		return err
	}
	if err := quietAndBusy(ctx, func() error { return b.echoes(ctx, file, "box", 0, manyStrokes) }); err != nil {
		return err
	}

	if err := b.reconnectAt(lab.Distance{RoundTrip: 20 * time.Millisecond}); err != nil {
		return err
	}
	return b.echoes(ctx, file, "box", 20*time.Millisecond, manyStrokes)
}

// b.streams measures a large output over open connections.
func (b *bench) streams(ctx context.Context, file string) error {
	if err := b.do("fleet", "exec", "box", "--", "sh", "-c", fmt.Sprintf("head -c %d /dev/urandom > large", streamed)); err != nil {
		return err
	}

	into := func(w io.Writer, name string, args ...string) error {
		c := b.cmd(name, args...)
		c.Stdout = w
		return c.Run()
	}

	var sums [2][]byte
	for i, args := range [][]string{{"ssh", "-F", file, "box", "cat large"}, {"fleet", "exec", "box", "--", "cat", "large"}} {
		sum := sha256.New()
		if err := into(sum, args[0], args[1:]...); err != nil {
			return fmt.Errorf("%s: %w", args[0], err)
		}
		sums[i] = sum.Sum(nil)
	}

	if !slices.Equal(sums[0], sums[1]) {
		return errors.New("fleet exec and ssh have different output")
	}

	var lines []line
	for _, to := range []struct{ name, redirection string }{{"a pipe", "| cat >/dev/null"}, {"a file", ">" + b.dir + "/output"}} {
		lines = append(lines,
			b.line("ssh cat of 256 MiB to "+to.name, "sh", "-c", "ssh -F "+file+" box cat large "+to.redirection),
			b.line("fleet exec cat of 256 MiB to "+to.name, "sh", "-c", "fleet exec box -- cat large "+to.redirection))
	}

	return quietAndBusy(ctx, func() error {
		return turnsApart(7, func() error { return os.RemoveAll(b.dir + "/output") }, lines...)
	})
}

// onHost connects to an agent without SSH. The lab host runs on the same kernel, so its
// sockets and files can be reached through /proc. The agent accepts connections from root.
type onHost struct {
	root   string
	link   localstate.Link
	client *agentclient.Client
}

func (b *bench) onHost(h *lab.Host) (*onHost, error) {
	out, err := b.cmd("fleet", "host", "export").Output()
	if err != nil {
		return nil, fmt.Errorf("fleet host export: %w", err)
	}

	var doc struct{ Links []localstate.Link }
	if err := json.Unmarshal(out, &doc); err != nil {
		return nil, err
	}
	if len(doc.Links) != 1 {
		return nil, fmt.Errorf("fleet host export lists %d links, want 1", len(doc.Links))
	}

	a := &onHost{root: fmt.Sprintf("/proc/%d/root", h.PID()), link: doc.Links[0]}
	a.client = agentclient.New(a)
	return a, nil
}

func (a *onHost) dial(ctx context.Context, socket string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "unix", a.root+a.link.RuntimeDir+"/"+socket)
}

// Dial and Token implement agentclient.Dialer.
func (a *onHost) Dial(ctx context.Context) (net.Conn, error) {
	return a.dial(ctx, agentpath.AgentSocket)
}

func (a *onHost) Token(ctx context.Context, _ bool) (secret.Text, error) {
	dial := func(ctx context.Context) (net.Conn, error) { return a.dial(ctx, agentpath.MintSocket) }
	minted, err := mint.RequestToken(ctx, dial, wire.MintTokenRequest{})
	return secret.FromString(minted.Token), err
}

// first is a command that prints a line and then waits.
var first = []string{"/bin/sh", "-c", "echo; read x"}

// took contains the measured times from a request until the agent's response, and until the
// command's first output.
type took struct{ answer, output []time.Duration }

// a.starts measures the start of sessions. The agent responds as soon as the command is
// executing, so the time until this response does not depend on the command. The time until the
// first output is measured too, and compared with a command that this program starts itself.
//
// A session host counts as reused if its process ID was already seen in an earlier session.
func (a *onHost) starts(ctx context.Context) error {
	var alone []time.Duration
	var again, anew took
	var m memory
	hosts := map[string]bool{}

	for len(alone) < starts {
		d, err := local()
		if err != nil {
			return err
		}
		alone = append(alone, d)
	}

	// Several sessions run at once, so that some of them need a new session host.
	for len(again.answer) < starts || len(anew.answer) < starts {
		var running []*agentclient.Stream
		for len(running) < together {
			s, answer, output, err := a.start(ctx, first)
			if err != nil {
				return err
			}

			running = append(running, s)
			pid, err := a.host(s.SessionID)
			if err != nil {
				return err
			}

			t := &anew
			if hosts[pid] {
				t = &again
			}

			hosts[pid] = true
			t.answer, t.output = append(t.answer, answer), append(t.output, output)
			time.Sleep(startRest)
		}

		for _, s := range running {
			if err := m.add(a, s); err != nil {
				return err
			}
			if err := a.end(s); err != nil {
				return err
			}
			time.Sleep(startRest)
		}
	}

	spread("session start, reused session host", again.answer)
	spread("session start, new session host", anew.answer)
	spread("first output, reused session host", again.output)
	spread("first output, new session host", anew.output)
	spread("first output, without fleet", alone)
	m.tell("idle session host")
	return a.fill(ctx)
}

// a.fill measures the memory of a session host after its session wrote a large output.
func (a *onHost) fill(ctx context.Context) error {
	s, _, _, err := a.start(ctx, []string{"/bin/sh", "-c", fmt.Sprintf("echo; head -c %d /dev/zero; read x", filled-1)})
	if err != nil {
		return err
	}

	for at := int64(1); at < filled; {
		t, p, err := s.Next()
		if err != nil {
			return err
		}
		if t == frame.Stdout {
			at += int64(len(p) - 8)
			if _, err := s.Write(frame.AppendOffset(nil, frame.Ack, at)); err != nil {
				return err
			}
		}
	}

	var m memory
	if err := m.add(a, s); err != nil {
		return err
	}

	m.tell(fmt.Sprintf("session host after %d MiB of output", filled>>20))
	return a.end(s)
}

// local() measures the time until the first output of a command that this program starts.
func local() (output time.Duration, err error) {
	c := exec.Command(first[0], first[1:]...)
	in, err := c.StdinPipe()
	if err != nil {
		return 0, err
	}

	out, err := c.StdoutPipe()
	if err != nil {
		return 0, err
	}

	began := time.Now()
	if err := c.Start(); err != nil {
		return 0, err
	}

	_, err = out.Read(make([]byte, 1))
	output = time.Since(began)
	in.Close()
	c.Wait() // the error is expected: the command gets no input, so it exits with 1
	return output, err
}

// start starts a session and waits for the first byte of its output.
func (a *onHost) start(ctx context.Context, argv []string) (s *agentclient.Stream, answer, output time.Duration, err error) {
	req := wire.SessionRequest{Argv: argv, OpenStdin: true, FirstStreamBytes: frame.AppendJSON(nil, frame.Attach, frame.AttachRequest{InputWriterID: "bench"})}
	if err := a.client.PrefetchToken(ctx); err != nil {
		return nil, 0, 0, err
	}

	began := time.Now()
	if s, err = a.client.StartSessionStream(ctx, req); err != nil {
		return nil, 0, 0, err
	}

	answer = time.Since(began)
	t, p, err := s.Next()
	if err == nil && t == frame.Attached {
		t, p, err = s.Next()
	}
	if err == nil && (t != frame.Stdout || len(p) != 8+1) {
		err = fmt.Errorf("got frame %q with %d bytes, want the first output", t, len(p))
	}
	if err != nil {
		s.Close()
	}

	return s, answer, time.Since(began), err
}

// a.end ends a session and closes its connection.
func (a *onHost) end(s *agentclient.Stream) error {
	defer s.Close()
	if _, err := s.Write(frame.AppendOffset(nil, frame.StdinEOF, 0)); err != nil {
		return err
	}

	for {
		switch t, _, err := s.Next(); {
		case err != nil:
			return err
		case t == frame.Exit:
			return nil
		}
	}
}

// a.host returns the PID that a session's session host has on the lab host.
func (a *onHost) host(session string) (string, error) {
	pid, err := os.ReadFile(a.root + a.link.DataDir + "/" + agentpath.SessionsDir + "/" + session + "/lock")
	return strings.TrimSpace(string(pid)), err
}

// memory contains the measured memory of session hosts, in KiB. The resident memory includes the
// pages of the program file, which all session hosts share. share is the proportional share (Pss).
type memory struct{ resident, anonymous, share []int }

func (m *memory) add(a *onHost, s *agentclient.Stream) error {
	pid, err := a.host(s.SessionID)
	if err != nil {
		return err
	}

	for _, f := range []struct {
		file, key string
		to        *[]int
	}{{"status", "VmRSS", &m.resident}, {"status", "RssAnon", &m.anonymous}, {"smaps_rollup", "Pss", &m.share}} {
		text, err := os.ReadFile(a.root + "/proc/" + pid + "/" + f.file)
		if err != nil {
			return err
		}
		_, rest, _ := strings.Cut(string(text), "\n"+f.key+":")
		var kib int
		if _, err := fmt.Sscanf(rest, "%d kB", &kib); err != nil {
			return fmt.Errorf("cannot read %s: %w", f.key, err)
		}
		*f.to = append(*f.to, kib)
	}

	return nil
}

func (m *memory) tell(what string) {
	mib := func(kib int) float64 { return float64(kib) / 1024 }
	n := len(m.resident)
	for _, l := range [][]int{m.resident, m.anonymous, m.share} {
		slices.Sort(l)
	}
	fmt.Printf("%-66s %8.2f MiB (max %.2f; anonymous %.2f; proportional share %.2f)\n", what+", resident:",
		mib(m.resident[n/2]), mib(m.resident[n-1]), mib(m.anonymous[n/2]), mib(m.share[n/2]))
}
