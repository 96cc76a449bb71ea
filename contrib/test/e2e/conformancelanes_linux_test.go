//go:build integration

package e2e

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/tier"
)

// moveAway puts a host so far away that 7 MB/s fill a window, on a link that is fast enough for further connections.
func (w *world) moveAway(h *lab.Host) {
	link, err := h.NewLink(w.t.Context())
	w.check(err)
	w.t.Cleanup(func() { link.Close() })
	w.check(link.Set(w.t.Context(), lab.Distance{RoundTrip: 300 * time.Millisecond, BytesPerSecond: 24e6, Queue: time.Second}))
}

// playWithLanes plays scenes whose streams have moved to lanes. The first route also gets those that depend only on the ends.
func (s *stage) playWithLanes() {
	if !slices.Contains([]string{"mux", "bridge", "relay", "sudo"}, s.route.name) { // the others are variants of these
		tier.BeforeRelease(s.t)
	}
	if !s.route.noMux { // the distance is measured at the login
		s.must("fleet", "mux", "stop")
		s.must("fleet", "mux", "start")
	}

	s.forgetFurtherLogins()
	isFirst := s.route.name == routes[0].name
	for _, end := range forwardEndings {
		if end.name == "client half-closes" || (isFirst && strings.HasPrefix(end.name, "target ")) {
			play := func(s *stage, line string) string { return end.play(s.forwardWithLanes(line, s.awaitLanes)) }
			s.play(scene{name: "forward/" + end.name, play: play}, forwardLine, end.want)
		}
	}

	if isFirst {
		s.play(scene{name: "forward/lane dies", play: forwardLosesLane}, forwardLine, "the connection ended; the connection ended")
		s.forgetFurtherLogins()
		s.play(scene{name: "exec/lane dies", play: execLosesLane}, "fleet exec -i $M -- cat", "everything, exit 0")
		s.play(scene{name: "file write", play: writesWithLanes}, "fleet file write $M:got", "everything, exit 0")
	}
}

// forgetFurtherLogins spares the next scene the wait for the limit on logins, which all routes share.
func (s *stage) forgetFurtherLogins() {
	s.sys("rm", "-f", s.dir+"/home/.local/state/fleet/further-logins.json")
}

// bulk is incompressible data. It ends 2 MiB after stop(), so its last part follows whatever the scene has waited for.
type bulk struct {
	random      io.Reader
	sent, limit atomic.Int64
}

func randomBytes() io.Reader { return rand.NewChaCha8([32]byte{}) }

func newBulk() *bulk { return &bulk{random: randomBytes()} }

func (b *bulk) Read(p []byte) (int, error) {
	if limit := b.limit.Load(); limit > 0 && b.sent.Load() >= limit {
		return 0, io.EOF
	}
	b.sent.Add(int64(len(p)))
	return b.random.Read(p)
}

func (b *bulk) stop() { b.limit.Store(b.sent.Load() + 2<<20) }

func digestOf(r io.Reader) []byte {
	digest := sha256.New()
	io.Copy(digest, r)
	return digest.Sum(nil)
}

func (b *bulk) describe(digest []byte) string {
	if !bytes.Equal(digest, digestOf(io.LimitReader(randomBytes(), b.sent.Load()))) {
		return "other bytes"
	}
	return "everything"
}

// awaitLanes waits until the agent holds a whole set of lanes, besides the stream and the spares.
func (s *stage) awaitLanes() {
	s.poll("lanes", func() error {
		if streams := s.resources().streams; streams < 1+2+4 {
			return fmt.Errorf("the agent has %d connections", streams)
		}
		return nil
	})
}

// awaitFurtherConns waits until a stream uses further connections. Their number depends on the logins of the earlier scenes.
func (s *stage) awaitFurtherConns() {
	const clientsEach = 3 // two lanes and a watch
	s.poll("further connections", func() error {
		conns, further, clients := s.mux().Connections, 0, 0
		for _, conn := range conns {
			if strings.HasSuffix(conn.TypedHost, " (lanes)") && conn.Clients > 0 {
				further++
				clients += conn.Clients
			}
		}
		if streams := s.resources().streams; further == 0 || clients != further*clientsEach || streams < 1+4+2*(1+further) {
			return fmt.Errorf("the agent has %d connections, and the mux %+v", streams, conns)
		}
		return nil
	})
}

// forwardWithLanes opens a forwarded connection, and sends through it until await() returns.
func (s *stage) forwardWithLanes(line string, await func()) forwarded {
	f, data := s.forward(line), newBulk()
	from, to := f.client, f.target
	if strings.Contains(s.route.name, "dropbear") { // its tiny window keeps an upload too slow for lanes
		from, to = to, from
	}

	mark := []byte("the end of the bulk data")
	go io.Copy(from, io.MultiReader(data, bytes.NewReader(mark))) // this goroutine ends with the connection's deadline

	received := make(chan error, 1)
	go func() { received <- readUntil(to, mark) }()

	await()
	data.stop()
	s.check(<-received)
	return f
}

// readUntil reads random bytes, and checks them, until a mark ends them.
func readUntil(r io.Reader, mark []byte) error {
	want := randomBytes()
	for got, expected := make([]byte, 32<<10), make([]byte, 32<<10); ; {
		if _, err := io.ReadFull(r, got[:len(mark)]); err != nil || bytes.HasPrefix(got, mark) {
			return err
		}
		if _, err := io.ReadFull(r, got[len(mark):]); err != nil {
			return err
		}
		if want.Read(expected); !bytes.Equal(got, expected) {
			return errors.New("the forward has changed the bytes")
		}
	}
}

func (s *stage) killNewestLogin() {
	pid, err := strconv.Atoi(strings.TrimSpace(s.sh(s.host, "root", "pgrep -n -u "+s.route.account.Name+" '^sshd'")))
	s.check(err)
	s.sh(s.host, "root", fmt.Sprint("kill -KILL ", pid))
}

func forwardLosesLane(s *stage, line string) string {
	f := s.forwardWithLanes(line, s.awaitFurtherConns)
	go io.Copy(io.Discard, f.target) // these goroutines end with the connection's deadline
	go io.Copy(io.Discard, f.client)
	s.killNewestLogin()
	return writeUntilEnded(f.client) + "; " + writeUntilEnded(f.target)
}

func execLosesLane(s *stage, line string) string {
	p, data := s.start(line), newBulk()
	p.send(data)
	digest := make(chan []byte, 1)
	go func() { digest <- digestOf(p.stdout) }()

	s.awaitFurtherConns()
	s.killNewestLogin()
	data.stop()

	got := <-digest
	_, exit := p.finish()
	return fmt.Sprintf("%s, exit %d", data.describe(got), exit)
}

func writesWithLanes(s *stage, line string) string {
	p, data := s.start(line), newBulk()
	p.send(data)
	s.awaitLanes()
	data.stop()
	_, exit := p.finish()

	var got []byte
	fmt.Sscanf(s.onMachine("sha256sum got; rm got"), "%x", &got)
	return fmt.Sprintf("%s, exit %d", data.describe(got), exit)
}
