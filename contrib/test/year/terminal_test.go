//go:build integration

package year

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/cli"
	overview "fleet.example/fleet/core/cli/machine"
	"fleet.example/fleet/core/client/dialer"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/system/rmtree"
)

const (
	// commandTimeout is how long a person waits for a command.
	commandTimeout = 20 * time.Minute
	// exitKilled is what a shell reports after SIGKILL.
	exitKilled = 137
)

// terminal shows output, and answers each question with yes unless saysNo is set. With a width of 0, it is the log of a job.
type terminal struct {
	width  int
	saysNo bool
	mu     sync.Mutex
	text   strings.Builder
}

func (t *terminal) TerminalWidth() int { return t.width }

func (t *terminal) Read(p []byte) (int, error) {
	answer := "yes\n"
	if t.saysNo {
		answer = "no\n"
	}
	return t.Write(p[:copy(p, answer)])
}

func (t *terminal) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.text.Write(p)
}

// erased matches a line of progress that the terminal no longer shows, and other control sequences.
var erased = regexp.MustCompile(`[^\n]*\r|\x1b\[[0-9;?]*[A-Za-z]`)

func (t *terminal) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return erased.ReplaceAllString(t.text.String(), "")
}

type result struct {
	exit           int
	stdout, screen string
}

// worked allows for machines that are away.
func (r result) worked() bool { return r.exit == 0 || r.exit == fault.NotYet }

// shellWord matches a word as command.Quote writes it.
var shellWord = regexp.MustCompile(`(?:'[^']*'|[^\s'])+`)

// execute runs a command line on a person's computer. Unless killAt is 0, it kills the command after that many writes to
// the network.
func (w *world) execute(p *person, line string, killAt int) (r result) {
	var args []string
	for _, word := range shellWord.FindAllString(line, -1) {
		args = append(args, strings.ReplaceAll(word, "'", ""))
	}

	if args[0] != "fleet" {
		w.failf("%s cannot run %q", p.name, line)
	}

	w.check(os.Chdir(p.home))
	screen := &terminal{width: 120, saysNo: w.saysNo}
	stdout := new(terminal)

	variables := map[string]string{"HOME": p.home, "XDG_RUNTIME_DIR": p.home, "USER": p.name, "FLEET_ARTIFACT_DIR": filepath.Join(w.dir, "artifacts")}
	if p.role == job {
		screen.width = 0
		variables["FLEET_SIGN_KEY"] = keyFile
		variables["FLEET_INVITE_FILE"] = p.name + ".invite"
	}

	std := command.IO{Stdin: screen, Stdout: io.MultiWriter(screen, stdout), Stderr: screen,
		Getenv:        func(name string) string { return variables[name] },
		NotifySignals: func(chan<- os.Signal, ...os.Signal) func() { return func() {} }}
	link := &uplink{network: w.network, limit: killAt, stalled: make(chan struct{}), duringUpload: w.duringUpload, outage: w.outage}
	w.duringUpload = nil
	ctx, cancel := context.WithCancel(dialer.With(context.Background(), link.dial))
	var running sync.WaitGroup

	end := func() {
		cancel()
		link.cut()
		running.Wait()
	}
	defer end()

	exit := make(chan int, 1)
	running.Go(func() { exit <- cli.App(std.Getenv, w.build).MainContext(ctx, overview.DefaultToOverview(args), std) })
	select {
	case r.exit = <-exit:
	case <-link.stalled:
		synctest.Wait()
		r.exit = exitKilled
		defer w.withoutTrace(p.home, end)
	case <-time.After(commandTimeout):
		w.failf("%s does not end:\n%s", line, screen)
	}

	r.screen = screen.String()
	r.stdout = stdout.String()
	return r
}

// withoutTrace undoes what f does to a directory. A goroutine cleans up when it ends, and a killed process does not.
func (w *world) withoutTrace(dir string, f func()) {
	w.check(copyTree(dir, dir+".kept"))
	f()
	w.check(rmtree.Remove(dir))
	w.check(os.Rename(dir+".kept", dir))
}

// enter is like execute, but the command is part of the story, and typing it takes time.
func (w *world) enter(p *person, line string, killAt int) result {
	w.wait(2 * time.Second)
	fmt.Fprintf(&w.story, "%s$ %s\n", p.name, line)
	var r result
	isYear := w.hands > 0

	runsToEnd := killAt == 0 && !w.saysNo && w.outage == nil
	if isYear && runsToEnd && plannedCommand.MatchString(line) {
		r = w.executeAfterDryRun(p, line)
	} else {
		r = w.execute(p, line, killAt)
	}

	w.story.WriteString(r.screen)
	if r.exit != 0 {
		fmt.Fprintf(&w.story, "[exit %d]\n", r.exit)
	}

	return r
}

// firstHints match the commands that an error asks for before a second try, by their kinds.
var firstHints = map[string]*regexp.Regexp{
	"login":    regexp.MustCompile(`(?m)(fleet login( https://\S+)?)$`),
	"replace":  regexp.MustCompile(`hint: to replace them first: (.*) &&`),
	"withdraw": regexp.MustCompile(`hint: .*revoke it.*(fleet delete m_\w+)`),
}

// run enters a command. If fleet asks for another command first, the person enters that and tries again.
func (w *world) run(p *person, line string) result {
	r := w.enter(p, line, 0)
	if r.worked() && line != "fleet" { // a bare fleet exits with 0 also without a login
		return r
	}
	for kind, hint := range firstHints {
		if found := hint.FindStringSubmatch(r.screen); found != nil && w.enter(p, found[1], 0).worked() {
			w.counts["hint: "+kind]++
			return w.enter(p, line, 0)
		}
	}
	return r
}

// administratorHint matches the rollback to a held version. No machine needs that version, so it needs no attention.
var administratorHint = regexp.MustCompile(`hint: publish a new version\n.*as an administrator, run: (.*)`)

// mustf runs a command that has to work. If fleet refuses it, a person first sees to what needs attention.
func (w *world) mustf(p *person, format string, args ...any) result {
	line := fmt.Sprintf(format, args...)
	r := w.run(p, line)
	if !r.worked() {
		admin := w.anyone(administrator)
		w.followHints(admin)
		if r.exit == fault.Partial && strings.HasPrefix(line, "fleet release back") { // it is published, and the hints have done the rest
			return r
		}
		if hint := administratorHint.FindStringSubmatch(r.screen); hint != nil {
			w.typeHint(admin, hint[1])
		}
		r = w.run(p, line)
	}

	if !r.worked() {
		w.failf("nothing needs attention, but this fails: %s", line)
	}

	return r
}

// query decodes the JSON of a command that is not part of the story.
func query[T any](w *world, p *person, line string) (doc T) {
	r := w.execute(p, line+" --json", 0)
	if err := json.Unmarshal([]byte(r.stdout), &doc); err != nil {
		w.failf("%s --json prints no document for %s:\n%s", line, p.name, r.screen)
	}
	return doc
}
