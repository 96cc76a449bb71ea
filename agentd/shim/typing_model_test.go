package shim

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"fleet.example/fleet/agentd/outputspool"
	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/frame"
	"fleet.example/fleet/core/secret"
)

// ending is what happens to the connection at the end of an outage.
type ending string

const (
	recovers ending = "recovers"
	replaced ending = "fleet replaces it"
	breaks   ending = "the network resets it"
)

// typingPlan is one run of a user, a program that echoes, and the link between them.
type typingPlan struct {
	AwaitsRelay  bool // fleet announces a wait before each attach
	OneWay       time.Duration
	TickInterval time.Duration // the program prints this often, if not 0
	Lines        []typedLine
	Outages      []outage
}

type typedLine struct {
	After, PerKey time.Duration
	Length        int
	End           string // Enter or Ctrl-C
	Reattaches    bool   // the user detaches, attaches, and types immediately
}

type outage struct {
	After, Lasts time.Duration
	Up, Down     bool // the stalled directions
	End          ending
}

func milliseconds(from, to int) *rapid.Generator[time.Duration] {
	return rapid.Map(rapid.IntRange(from, to), func(n int) time.Duration { return time.Duration(n) * time.Millisecond })
}

func drawTypingPlan(r *rapid.T) typingPlan {
	const s = time.Second
	reattaches := rapid.IntRange(0, 2).Draw(r, "reattaches") == 2
	line := rapid.Custom(func(r *rapid.T) typedLine {
		return typedLine{
			After:      rapid.SampledFrom([]time.Duration{0, s, 3 * s, 6 * s, 9 * s, 40 * s}).Draw(r, "after") + milliseconds(0, 999).Draw(r, "jitter"),
			PerKey:     rapid.SampledFrom([]time.Duration{s / 10, s / 3, s}).Draw(r, "per key"),
			Length:     rapid.SampledFrom([]int{0, 5, 40}).Draw(r, "length"),
			End:        rapid.SampledFrom([]string{"\r", "\r", "\x03"}).Draw(r, "end"),
			Reattaches: reattaches && rapid.Bool().Draw(r, "reattaches"),
		}
	})

	stall := rapid.Custom(func(r *rapid.T) outage {
		directions := rapid.IntRange(0, 2).Draw(r, "directions")
		return outage{
			After: 3*s + milliseconds(0, 20_000).Draw(r, "after"),
			Lasts: rapid.SampledFrom([]time.Duration{0, 3 * s, 7 * s, 12 * s, 45 * s}).Draw(r, "lasts"),
			Up:    directions != 1, Down: directions != 2, End: rapid.SampledFrom([]ending{recovers, replaced, breaks}).Draw(r, "end"),
		}
	})

	return typingPlan{
		AwaitsRelay:  rapid.Bool().Draw(r, "awaits a relay"),
		OneWay:       rapid.SampledFrom([]time.Duration{s / 100, s / 5, s / 2}).Draw(r, "one way"),
		TickInterval: rapid.SampledFrom([]time.Duration{0, s, 7 * s, 10 * s}).Draw(r, "tick"),
		Lines:        rapid.SliceOfN(line, 1, 5).Draw(r, "lines"),
		Outages:      rapid.SliceOfN(stall, 0, 3).Draw(r, "outages"),
	}
}

func TestProgramReceivesPrefixOfTypedKeys(t *testing.T) { // R34
	rapid.Check(t, func(r *rapid.T) {
		if _, err := drawTypingPlan(r).run(t); err != nil {
			r.Fatal(err)
		}
	})
}

func TestTypingAcrossOutages(t *testing.T) { // R34
	const s = time.Second
	long := []typedLine{{After: s, PerKey: s / 10, Length: 150, End: "\r"}}
	enter := []typedLine{{After: 12 * s, End: "\r"}}
	ahead := []typedLine{{After: s, PerKey: s / 10, Length: 40, End: "\r", Reattaches: true}}

	silence := func(lasts time.Duration, end ending) []outage { return []outage{{3 * s, lasts, true, true, end}} }
	for name, c := range map[string]struct {
		plan     typingPlan
		discards bool
	}{
		"stall with output":         {typingPlan{Lines: long, TickInterval: 5 * s, Outages: silence(15*s, recovers)}, false},
		"long stall with output":    {typingPlan{Lines: long, TickInterval: 5 * s, Outages: silence(45*s, recovers)}, false},
		"only output stalls":        {typingPlan{Lines: enter, TickInterval: 7 * s, Outages: []outage{{3 * s, 20 * s, false, true, recovers}}}, false},
		"replaced after 28 seconds": {typingPlan{Lines: long, TickInterval: 5 * s, Outages: silence(28*s, replaced)}, false},
		"replaced after 31 seconds": {typingPlan{Lines: long, TickInterval: 5 * s, Outages: silence(31*s, replaced)}, true},
		"idle time is not silence": {typingPlan{
			Lines:        []typedLine{{After: 25 * s, End: "\r"}},
			TickInterval: 35 * s,
			Outages:      []outage{{24 * s, 20 * s, true, true, replaced}},
		}, false},
		"late key in a long silence": {typingPlan{Lines: []typedLine{{After: 90 * s, End: "\r"}}, TickInterval: 35 * s, Outages: silence(90*s, replaced)}, true},
		"key arrives minutes late":   {typingPlan{Lines: enter, TickInterval: 35 * s, Outages: silence(120*s, recovers)}, true},
		"minutes at an idle shell":   {typingPlan{Lines: enter, Outages: silence(120*s, recovers)}, false},
		"reset at an idle shell":     {typingPlan{Lines: long, Outages: silence(7*s, breaks)}, false},
		"reset with output":          {typingPlan{Lines: long, TickInterval: 5 * s, Outages: silence(7*s, breaks)}, true},
		"reset after a replacement":  {typingPlan{Lines: long, TickInterval: s, Outages: append(silence(2*s, replaced), silence(3*s, breaks)...)}, true},
		"typing ahead of an attach":  {typingPlan{Lines: ahead}, false},
		"typing ahead of a relay":    {typingPlan{Lines: ahead, AwaitsRelay: true}, true},
	} {
		c.plan.OneWay = s / 5
		if discarded, err := c.plan.run(t); err != nil || discarded != c.discards {
			t.Errorf("%s: discarded keys: %t, want %t; error: %v", name, discarded, c.discards, err)
		}
	}
}

// typedKey is a unique character, so that the program's input shows which keys are missing.
type typedKey struct {
	text               string
	typedAt, arrivedAt time.Time
	printed, shown     int // bytes of output when it was typed
}

type question struct {
	end                int
	printedAt, shownAt time.Time
}

// typingRun plays a typingPlan. It is the program's input, and the client's Dialer.
type typingRun struct {
	typingPlan
	host     *session
	wg       sync.WaitGroup
	printing sync.Mutex

	mu                 sync.Mutex
	keys               []typedKey
	questions          []question
	notices            []time.Time
	received           string
	printed, shown     int
	upUntil, downUntil time.Time
	conns              []func() // each cuts one connection, with its data in flight
	abandonedAt        time.Time
	resets             []time.Time
}

func (p typingPlan) run(t *testing.T) (discarded bool, err error) {
	dir, err := os.MkdirTemp(t.TempDir(), "")
	if err != nil {
		return false, err
	}
	synctest.Test(t, func(t *testing.T) {
		m := &typingRun{typingPlan: p, host: newLimitedTestSession(t, dir)}
		m.play()
		discarded = len(m.notices) > 0
		err = m.check()
	})
	return discarded, err
}

func (m *typingRun) play() {
	m.host.input = newInput(m, true)
	m.host.adoptTerminal(newTerminal(nil, windowSize{rows: 24, cols: 80}))
	m.wg.Go(m.host.input.run)
	m.print("$ ")
	ctx, stop := context.WithCancel(context.Background())
	m.wg.Go(func() { m.askPeriodically(ctx) })

	window := m.openWindow()
	time.Sleep(4 * m.OneWay)
	m.wg.Go(m.causeOutages)

	const recoveryTime = 4 * time.Minute // longer than all outages together
	for _, line := range m.Lines {
		time.Sleep(line.After)
		if line.Reattaches {
			time.Sleep(recoveryTime)
			window.close()
			window = m.openWindow()
		}

		for range line.Length {
			m.press(window, "")
			time.Sleep(line.PerKey)
		}

		if line.End == "\x03" { // before the terminal is in raw mode, Ctrl-C is a signal
			<-window.connected
		}
		m.press(window, line.End)
	}

	time.Sleep(recoveryTime)
	window.close()
	stop()
	m.host.input.close()
	m.wg.Wait()
	m.host.wg.Wait()
	m.host.spool.Close()
}

func (m *typingRun) press(w *typingWindow, end string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	text := string(rune(0x4e00+len(m.keys))) + end
	m.keys = append(m.keys, typedKey{text: text, typedAt: time.Now(), printed: m.printed, shown: m.shown})
	w.keys <- text
}

func (m *typingRun) print(text string) {
	m.printing.Lock()
	defer m.printing.Unlock()
	m.mu.Lock()
	m.printed += len(text)
	if strings.HasSuffix(text, "?") {
		m.questions = append(m.questions, question{end: m.printed, printedAt: time.Now()})
	}
	m.mu.Unlock()
	m.host.spoolAndBroadcast(outputspool.Stdout, output(text))
}

func (m *typingRun) askPeriodically(ctx context.Context) {
	for m.TickInterval > 0 {
		select {
		case <-time.After(m.TickInterval):
			m.print("\r\nPush?")
		case <-ctx.Done():
			return
		}
	}
}

func (m *typingRun) Write(input []byte) (int, error) {
	m.mu.Lock()
	m.received += string(input)
	for _, char := range string(input) {
		if char >= 0x4e00 {
			m.keys[char-0x4e00].arrivedAt = time.Now()
		}
	}
	m.mu.Unlock()
	m.print(strings.ReplaceAll(string(input), "\r", "\r\n"))
	return len(input), nil
}

func (m *typingRun) Close() error { return nil }

// typingWindow is the user's terminal, with one fleet attach in it.
type typingWindow struct {
	m         *typingRun
	keys      chan string
	connected chan struct{}
	shown     int
	close     func()
}

func (m *typingRun) openWindow() *typingWindow {
	w := &typingWindow{m: m, keys: make(chan string, 1000), connected: make(chan struct{})}
	ctx, cancel := context.WithCancel(context.Background())
	w.close = func() {
		cancel()
		close(w.keys)
	}

	keyboard := &agentclient.Keyboard{OnDiscardStart: w.notice, OnDiscardEnd: func() {}, OnConnRecovered: func() {}}
	if m.AwaitsRelay {
		keyboard.DiscardTypeahead = w.drain
	}

	m.wg.Go(func() {
		client := agentclient.New(m)
		defer client.Close()
		client.Attach(ctx, "s_1", 0, agentclient.Attachment{Stdin: w, Stdout: w, Keyboard: keyboard, IsWatchedByUser: true, ReconnectTimeout: agentclient.ReconnectForever})
	})

	return w
}

func (w *typingWindow) drain() (found bool) {
	for len(w.keys) > 0 {
		<-w.keys
		found = true
	}
	return found
}

func (w *typingWindow) notice() {
	w.m.mu.Lock()
	defer w.m.mu.Unlock()
	w.m.notices = append(w.m.notices, time.Now())
}

func (w *typingWindow) Read(p []byte) (int, error) {
	key, ok := <-w.keys
	if !ok {
		return 0, agentclient.ErrDetached
	}
	return copy(p, key), nil
}

func (w *typingWindow) Write(p []byte) (int, error) {
	m := w.m
	m.mu.Lock()
	defer m.mu.Unlock()

	if w.shown == 0 {
		close(w.connected)
	}

	w.shown += len(p)
	m.shown = max(m.shown, w.shown)
	for i, q := range m.questions {
		if q.end <= m.shown && q.shownAt.IsZero() {
			m.questions[i].shownAt = time.Now()
		}
	}

	return len(p), nil
}

func (m *typingRun) causeOutages() {
	for _, o := range m.Outages {
		time.Sleep(o.After)
		m.mu.Lock()
		until := time.Now().Add(o.Lasts + time.Millisecond)
		if o.Up {
			m.upUntil = until
		}
		if o.Down {
			m.downUntil = until
		}
		m.mu.Unlock()

		time.Sleep(o.Lasts)
		m.mu.Lock()
		switch o.End {
		case replaced:
			m.abandonedAt = time.Now()
			m.conns[len(m.conns)-1]()
		case breaks:
			m.resets = append(m.resets, time.Now())
			m.conns[len(m.conns)-1]()
		}
		m.mu.Unlock()
	}
}

func (m *typingRun) Token(context.Context, bool) (secret.Text, error) {
	return secret.FromString("fa_t"), nil
}

func (m *typingRun) ConnState(context.Context) wire.SSHConnState {
	m.mu.Lock()
	defer m.mu.Unlock()
	return wire.SSHConnState{SilentConnAbandonedAt: m.abandonedAt}
}

func (m *typingRun) Dial(context.Context) (net.Conn, error) {
	time.Sleep(time.Nanosecond)
	m.mu.Lock()
	m.abandonedAt = time.Now() // the mux replaces another connection before this one succeeds
	m.mu.Unlock()

	client, near := net.Pipe()
	m.wg.Go(func() {
		defer near.Close()
		sent := bufio.NewReader(near)
		if _, err := http.ReadRequest(sent); err != nil {
			return
		}

		io.WriteString(near, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: "+wire.UpgradeSession+"\r\n\r\n")
		far, host := net.Pipe()
		m.host.serve(host)
		far.Write(frame.Append(nil, frame.Hello, []byte("fx_t")))

		m.mu.Lock()
		m.conns = append(m.conns, func() {
			near.Close()
			far.Close()
		})
		m.mu.Unlock()

		m.wg.Go(func() { m.carry(sent, far, &m.upUntil) })
		m.carry(far, near, &m.downUntil)
	})

	return client, nil
}

// carry delays the frames in one direction, and the end of the connection.
func (m *typingRun) carry(from io.Reader, to net.Conn, stalledUntil *time.Time) {
	type packet struct {
		due     time.Time
		kind    frame.Type
		payload []byte
	}

	packets := make(chan packet, 10_000)
	m.wg.Go(func() {
		defer close(packets)
		for r := frame.NewReader(from); ; {
			kind, payload, err := r.Next()
			packets <- packet{time.Now().Add(m.OneWay), kind, append([]byte(nil), payload...)}
			if err != nil {
				return
			}
		}
	})
	defer to.Close()

	for p := range packets {
		time.Sleep(time.Until(p.due))
		m.mu.Lock()
		stall := time.Until(*stalledUntil)
		m.mu.Unlock()
		time.Sleep(stall)
		if p.kind == 0 || p.kind == frame.Seen { // released session hosts reject late keys after a Seen frame
			return
		}
		to.Write(frame.Append(nil, p.kind, p.payload))
	}
}

func (m *typingRun) check() error {
	var typed, arrived string
	windows := 1
	for _, line := range m.Lines {
		if line.Reattaches {
			windows++
		}
	}

	for i, key := range m.keys {
		typed += key.text
		if key.arrivedAt.IsZero() {
			continue
		}
		arrived += key.text
		if err := m.checkGapBefore(i); err != nil {
			return err
		}
		if err := m.checkNotBlind(i); err != nil {
			return err
		}
	}

	withoutCtrlC := strings.NewReplacer("\x03", "").Replace
	isHealthy := len(m.Outages) == 0
	onlyStalls := !slices.ContainsFunc(m.Outages, func(o outage) bool { return o.End == breaks || o.Lasts >= frame.MaxStall })

	typedAtRelay := m.AwaitsRelay && windows > 1
	switch {
	case withoutCtrlC(m.received) != withoutCtrlC(arrived):
		return fmt.Errorf("keys were repeated or reordered: typed %q, received %q", typed, m.received)
	case strings.Count(m.received, "\x03") != strings.Count(typed, "\x03"):
		return fmt.Errorf("a Ctrl-C was lost: typed %q, received %q", typed, m.received)
	case (m.received != typed) != (len(m.notices) > 0):
		return fmt.Errorf("want a notice exactly if keys are missing: %d notices, typed %q, received %q", len(m.notices), typed, m.received)
	case isHealthy && len(m.conns) != windows:
		return fmt.Errorf("a healthy connection was dropped: %d connections for %d windows", len(m.conns), windows)
	case onlyStalls && !typedAtRelay && m.received != typed:
		return fmt.Errorf("keys were discarded that ssh would deliver: typed %q, received %q", typed, m.received)
	case m.TickInterval == 0 && windows == 1 && m.received != typed:
		return fmt.Errorf("keys were discarded although the user missed nothing: typed %q, received %q", typed, m.received)
	}

	return nil
}

// checkGapBefore checks a delivered key that follows discarded ones.
func (m *typingRun) checkGapBefore(i int) error {
	const pause = 2 * time.Second
	first := i
	for first > 0 && m.keys[first-1].arrivedAt.IsZero() {
		first--
	}

	key := m.keys[i]
	switch {
	case first == i:
		return nil
	case key.typedAt.Sub(m.keys[i-1].typedAt) < pause:
		return fmt.Errorf("keys %d to %d were discarded, but key %d was delivered without a pause", first, i-1, i)
	case key.shown < m.keys[first].printed:
		return fmt.Errorf("keys %d to %d were discarded, but key %d was delivered before the screen was current", first, i-1, i)
	}

	for _, at := range m.notices {
		if !at.Before(m.keys[first].typedAt) && key.typedAt.Sub(at) >= pause {
			return nil
		}
	}

	return fmt.Errorf("keys %d to %d were discarded, but key %d was delivered before the user could read the notice", first, i-1, i)
}

// checkNotBlind checks that a key that waited through a reset answers no question from before that reset.
func (m *typingRun) checkNotBlind(i int) error {
	key := m.keys[i]
	for _, reset := range m.resets {
		if !key.typedAt.Before(reset) || !key.arrivedAt.After(reset) {
			continue
		}
		for _, q := range m.questions {
			if q.printedAt.Before(reset) && q.shownAt.After(reset) {
				return fmt.Errorf("key %d answered a question that the user saw only after a reset", i)
			}
		}
	}

	return nil
}
