package installenv

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vbauerster/mpb/v8"
	"github.com/vbauerster/mpb/v8/decor"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/askpass"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/text/printable"
)

// progress prints one line for each step on standard error. On a terminal, the last line also shows a progress
// bar during uploads and a spinner during other steps. The bar or spinner is erased before anything else is
// printed, so the final output is the same on a terminal and in a file.
type progress struct {
	w        *command.Text
	quiet    bool
	terminal bool

	mu      sync.Mutex
	pending *time.Timer // starts the spinner
	shown   *mpb.Progress
	bar     *mpb.Bar
	text    *atomic.Value // text of the spinner; nil if there is a progress bar
}

// spinnerDelay is how long a step must run before its spinner appears.
const spinnerDelay = 200 * time.Millisecond

// maxText is the maximum number of characters beside a spinner, so that the line fits into 80 columns.
const maxText = 72

func newProgress(c *command.Call) *progress {
	return &progress{w: c.Stderr.WithoutJSON(), quiet: c.WantsJSON(), terminal: moves(c.Stderr, c.Getenv("TERM"), cmdflags.GlobalsOf(c).Verbose)}
}

// moves reports whether to show an animated progress line. -v disables the line, because verbose messages
// would garble it.
func moves(w any, term string, verbose bool) bool {
	return command.IsTerminal(w) && term != "dumb" && !verbose
}

// Silence hides the steps. Call it before the first one.
func (p *progress) Silence() { p.quiet = true }

func (p *progress) step(s wire.Step) {
	if p.quiet {
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	p.clear()
	detail := s.Detail
	if _, err := hex.DecodeString(detail); err == nil && len(detail) == 2*sha256.Size {
		detail = "artifact " + detail[:12]
	}

	if detail != "" && s.Status != wire.StepFailed {
		detail = "  " + detail
	} else {
		detail = "" // the error is printed when the command ends
	}
	p.w.Printf("%-12s %-8s %6d ms%s\n", s.Name, s.Status, s.MS, detail)
}

// notice shows the current step in the spinner.
func (p *progress) notice(format string, args ...any) {
	if p.quiet || !p.terminal {
		return
	}

	text := printable.Truncate(command.Sprintf(format, args...), maxText)
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.text != nil {
		p.text.Store(text)
		return
	}

	p.clear()
	var t *time.Timer
	t = time.AfterFunc(spinnerDelay, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.pending == t { // the timer has not been replaced or canceled
			p.spin(text)
		}
	})

	p.pending = t
}

func (p *progress) spin(text string) {
	p.pending = nil
	p.text = &atomic.Value{}
	p.text.Store(text)
	shown := p.text
	p.shown = p.container()
	p.bar = p.shown.New(0, mpb.SpinnerStyle("|", "/", "-", "\\").PositionLeft(), mpb.BarWidth(4), mpb.BarFillerTrim(),
		mpb.PrependDecorators(decor.Name("  ")),
		mpb.AppendDecorators(decor.Any(func(decor.Statistics) string { return " " + shown.Load().(string) })))
}

// sent shows the progress of an upload.
func (p *progress) sent(n, total int64) {
	if p.quiet || !p.terminal {
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	if p.bar == nil || p.text != nil {
		p.clear()
		p.shown = p.container()
		p.bar = p.shown.New(total, mpb.BarStyle().Lbound("[").Filler("=").Tip(">").Padding(" ").Rbound("]"),
			mpb.BarWidth(36), mpb.BarRemoveOnComplete(),
			mpb.PrependDecorators(decor.Name("  uploading ")),
			mpb.AppendDecorators(decor.Counters(decor.SizeB1024(0), " % .1f / % .1f"), decor.Percentage(decor.WC{W: 6})))
	}

	p.bar.SetCurrent(n)
}

func (p *progress) container() *mpb.Progress {
	return mpb.New(mpb.WithOutput(p.w.Raw()), mpb.WithRefreshRate(100*time.Millisecond))
}

func (p *progress) Done() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.clear()
}

// clear removes the progress line.
func (p *progress) clear() {
	if p.pending != nil {
		p.pending.Stop()
	}
	if p.shown != nil {
		p.bar.Abort(true)
		p.shown.Wait()
	}
	p.pending, p.shown, p.bar, p.text = nil, nil, nil, nil
}

// Ask returns a callback that erases the progress line and then prompts the user to confirm a host key.
func (p *progress) Ask(c *command.Call) func(context.Context, hostkey.SeenKey) (bool, error) {
	question := AskHostKey(c)
	return func(ctx context.Context, m hostkey.SeenKey) (bool, error) {
		p.Done()
		return question(ctx, m)
	}
}

// ShowProgress makes the installer report its steps on standard error. The caller must call Done on the result.
func ShowProgress(c *command.Call, installer *install.Env) *progress {
	p := newProgress(c)
	installer.Report = p.step
	installer.Notice = p.notice
	installer.Sent = p.sent
	withPassword := installer.SudoWithPassword
	installer.SudoWithPassword = func(ctx context.Context, conn *ssh.Conn) error {
		p.Done()
		return withPassword(ctx, conn)
	}
	p.yieldToLogin(&installer.Connector)
	return p
}

// yieldToLogin erases the spinner before a login talks to the user, because it would overwrite the last line.
func (p *progress) yieldToLogin(connector *ssh.Connector) {
	if connector.Output != nil {
		connector.Output = erasingWriter{p, connector.Output}
	}

	if ask := connector.Prompts.Ask; ask != nil {
		connector.Prompts.Ask = func(ctx context.Context, q askpass.Question) (askpass.Answer, error) {
			p.Done()
			return ask(ctx, q)
		}
	}

	if terminal := connector.Resolver.Terminal; terminal != nil {
		connector.Resolver.Terminal = func() *sshconfig.Terminal {
			p.Done()
			return terminal()
		}
	}
}

// erasingWriter erases the progress line before each write.
type erasingWriter struct {
	progress *progress
	w        io.Writer
}

func (e erasingWriter) Write(b []byte) (int, error) {
	e.progress.Done()
	return e.w.Write(b)
}
