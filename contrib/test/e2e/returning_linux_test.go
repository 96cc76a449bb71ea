//go:build integration

package e2e

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"regexp"
	"slices"
	"strings"

	"github.com/creack/pty"

	"fleet.example/fleet/core/protocol/wire"
)

func (s *typedShell) leaves() {
	s.w.t.Helper()
	io.WriteString(s.terminal, "\x1c")
	s.ends("to reattach: fleet attach ")
}

func (b devBox) findsSessions() {
	b.fails(255, "you have no running session", "attach", "box")
	shell := b.typing("shell", "box", "--name", "api")
	shell.answers("kept=value; stty -a", " iutf8")
	shell.leaves()
	for i, args := range [][]string{{"shell", "box", "--name", "api"}, {"attach", "box"}, {"attach", "box", "api", "--via-depot"}} {
		shell = b.typing(args...)
		shell.shows(" iutf8")
		shell.answers(fmt.Sprint("echo $kept-", i), fmt.Sprint("value-", i))
		shell.leaves()
	}
	b.fails(255, "is already running", "exec", "box", "--name", "api", "--", "true")
	b.fails(255, "is already running", "shell", "box", "--name", "api")
	b.fails(2, "not a session name", "shell", "box", "--name", "")

	b.must("fleet", "exec", "-t", "--detach", "--name", "agent", "box", "--", "sh", "-c", `printf '\033]9;May I push?\007asking'; exec cat`)
	agent := b.waitForSession("the alert", func(s wire.Session) bool { return s.Alert != "" && s.ForegroundProgram == "cat" })
	b.must("fleet", "rsh", "box", "echo transfer")
	job := b.waitForEnd(b.detach("box", "echo result").ID)
	list := b.typing("sessions", "--all")
	list.ends("--full shows 2 more")
	b.wantSequence(list.screen.String(), "agent", "waiting", "cat: May I push?", "api", "bash", "exited 0, unread")
	b.prints("result", "attach", "box", job.ID[:9])
	b.waitForSession("the mark", func(s wire.Session) bool { return s.ID == job.ID && !s.EndedUnread })

	b.fails(2, "2 running sessions", "attach", "box")
	choice := b.typing("attach", "box")
	choice.shows("Which session? [1-2]")
	choice.answers("1", "asking")
	choice.leaves()
	b.waitForSession("the alert after a look", func(s wire.Session) bool { return s.ID == agent.ID && s.Alert != "" && s.AttachedClients == 0 })
	b.shell("echo yes | fleet attach --detach box agent", "")
	b.waitForSession("no alert", func(s wire.Session) bool { return s.ID == agent.ID && s.Alert == "" })
	b.must("fleet", "kill", "box", "agent")
	b.waitForEnd(agent.ID)
	b.must("fleet", "kill", "box", "api")
}

func (b devBox) followsWindowThatTypes() {
	b.must("fleet", "exec", "-t", "--detach", "--name", "size", "box", "--", "sh", "-c",
		`echo ready; while read word; do echo $word is $(stty size | cut -d' ' -f2); done`)
	wide := b.typing("attach", "box", "size")
	wide.shows("ready")
	wide.answers("first", "first is 300")
	narrow := b.typing("attach", "box", "size", "--detach-key", "ctrl-]")
	narrow.shows("first is 300")
	if err := pty.Setsize(narrow.terminal, &pty.Winsize{Rows: 20, Cols: 60}); err != nil {
		b.t.Fatal(err)
	}

	pid := b.waitForSession("the session", func(s wire.Session) bool { return s.Name == "size" && s.PID != 0 }).PID
	b.nothing(b.h, "dana", fmt.Sprintf("stty -F /proc/%d/fd/0 size | grep -v 60", pid))
	wide.answers("second", "second is 300")
	narrow.answers("third", "third is 60")
	io.WriteString(narrow.terminal, "\x1d")
	narrow.ends("detached")
	b.must("fleet", "kill", "box", "size")
}

// showsSameScreenAsTmux uses tmux as the terminal. One pane runs vim itself, and the other attaches to a vim whose screen
// is older than the tail.
func (b devBox) showsSameScreenAsTmux() {
	needs(b.t, "tmux", "vim")
	system := *b.world
	system.bin = "/usr/bin"
	tmux := func(args ...string) string {
		return system.must("tmux", slices.Concat([]string{"-u", "-f", "/dev/null", "-S", b.dir + "/tmux"}, args)...)
	}
	vim := []string{"vim", "-n", "-N", "-u", "NONE", "-i", "NONE", "--cmd",
		"set encoding=utf-8", "-c", `call setline(1, repeat([repeat("wide \u754c ", 9)], 5))`}
	b.must("fleet", append([]string{"exec", "-t", "--detach", "--name", "vim", "box", "--"}, vim...)...)

	first := b.typing("attach", "box", "vim")
	first.shows("wide ")
	first.leaves()
	pid := b.waitForSession("vim", func(s wire.Session) bool { return s.Name == "vim" && s.PID != 0 }).PID

	tmux("new", "-d", "cat") // keeps the server running
	defer tmux("kill-server")

	for i, columns := range []string{"80", "80", "50"} {
		b.sh(b.h, "dana", fmt.Sprintf("seq 100000 >/proc/%d/fd/1", pid))
		direct, attached := fmt.Sprint("direct", i), fmt.Sprint("attached", i)
		tmux(append([]string{"new", "-d", "-s", direct, "-x", columns, "-y", "24"}, vim...)...)
		tmux("new", "-d", "-s", attached, "-x", columns, "-y", "24", "fleet", "attach", "box", "vim")
		capture := func(pane string) string {
			return tmux("capture-pane", "-p", "-t", pane, ";", "display", "-p", "-t", pane, "#{alternate_on} #{keypad_flag} #{cursor_x},#{cursor_y}")
		}

		b.poll("equal screens", func() error {
			if got, want := capture(attached), capture(direct); got != want || !strings.Contains(got, "界") {
				return fmt.Errorf("got\n%s\nwant\n%s", got, want)
			}
			return nil
		})
		tmux("kill-session", "-t", attached)
	}

	b.must("fleet", "kill", "box", "vim")
}

// crashRelay ends the relay without anybody's decision, as five minutes of sleep do.
func (b devBox) crashRelay() {
	relay := b.waitForSession("the meeting", func(s wire.Session) bool { return s.OrderID != "" && s.PID != 0 })
	b.sh(b.h, "dana", fmt.Sprintf("kill -9 $(cat %s/sessions/%s/lock)", dataGlob, relay.ID))
	b.nothing(b.h, "dana", fmt.Sprintf("ps -o comm= -p %d", relay.PID))
}

// forwardsToThirdHost reaches a web server by a name that only the machine can resolve.
func (b devBox) forwardsToThirdHost() {
	listener, err := net.Listen("tcp", b.lab.PlaneAddr()+":0")
	b.check(err)
	printer := &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, r.RemoteAddr)
	})}}
	printer.Start()
	defer printer.Close()

	target := fmt.Sprint("plane:", listener.Addr().(*net.TCPAddr).Port)
	for _, route := range []struct {
		args       []string
		disconnect func()
	}{
		{[]string{"forward"}, func() { b.sh(b.h, "root", "kill $(pgrep -u dana -x 'sshd(-session)?')") }},
		{[]string{"forward", "--via-depot"}, b.crashRelay},
	} {
		forward := b.typing(append(route.args, "box", "0:"+target)...)
		forward.shows(" -> box:" + target)
		address := regexp.MustCompile(`127\.0\.0\.1:\d+`).FindString(forward.screen.String())
		fetch := func() error {
			from, err := exec.Command("curl", "-sm30", "--noproxy", "*", "http://"+address).Output()
			if !strings.HasPrefix(string(from), b.lab.RouterAddr()+":") {
				return fmt.Errorf("got a request from %q (%v): %q", from, err, forward.screen.String())
			}
			return nil
		}

		b.poll("the printer", fetch)
		route.disconnect()
		b.poll("the printer after a reconnect", fetch)
		forward.cmd.Process.Kill()
	}
	if activity := b.must("fleet", "sessions", "box", "--since", "1h"); strings.Count(activity, "to "+target) != 2 {
		b.t.Errorf("got the activity record %s, want the host for each route", activity)
	}
}

func (w *world) expireLogin() {
	w.shell(`sed -i 's/\("session_expires": *"\)..../\12001/' home/.local/state/fleet/planes/*/plane.json`, "")
}

func (b devBox) renewsRelayAndLogin() {
	shell := b.typing("exec", "-t", "--via-depot", "box", "--", "sh", "-c", `n=0; while read word; do n=$((n+1)); echo line $n is $word; done`)
	shell.answers("one", "line 1 is one")
	server := b.detach("box", "echo page >index.html; exec busybox httpd -f -p 127.0.0.1:8080")
	forward := b.typing("forward", "--via-depot", "box", "0:8080")
	forward.shows(" -> box:")
	b.crashRelay()
	shell.answers("two", "line 2 is two")
	address, _, _ := strings.Cut(forward.screen.String(), " -> ")
	b.poll("the forward", func() error {
		if page, err := exec.Command("curl", "-sm30", "--noproxy", "*", "http://"+address).Output(); string(page) != "page\n" {
			return fmt.Errorf("%v: %q", err, forward.screen.String())
		}
		return nil
	})
	forward.cmd.Process.Kill()
	b.must("fleet", "kill", "box", server.ID)
	b.waitForEnd(server.ID)

	b.expireLogin()
	b.typing("sessions", "--all").ends("attached")
	b.crashRelay()
	shell.shows("your login has expired; press Enter to log in again")
	shell.answers("\nthree", "line 3 is three")
	shell.leaves()

	b.crashRelay()
	b.expireLogin()
	again := b.typing("attach", "--via-depot", "box")
	again.shows("log in again? [y/N]")
	again.answers("y", "line 3 is three")

	b.stopPlane()
	b.crashRelay()
	again.shows("so fleet cannot ask box to connect to the depot")
	b.startPlane()
	again.answers("four", "line 4 is four")
	again.leaves() // or it would renew the relays that later tests crash
}

func (b devBox) reportsReboot() {
	const cause = "the session was terminated by a shutdown or reboot"
	b.must("fleet", "workspace", "create", "box", "chores")
	window := b.typing("exec", "-t", "--name", "tidy", "-w", "chores", "box", "--", "sh", "-c",
		`trap "exit 0" TERM HUP; echo ready; while :; do sleep 1000 & wait; done`)
	window.shows("ready")
	if err := b.h.Reboot(b.t.Context()); err != nil {
		b.t.Fatal(err)
	}

	window.ends(cause)
	b.poll("the agent", func() error {
		if r := b.run("fleet", "sessions", "box"); r.exit != 0 {
			return errors.New(r.String())
		}
		return nil
	})

	b.fails(wire.ExitCutOff, cause, "attach", "box", "tidy")
	list := b.typing("sessions", "box")
	list.ends("--full shows")
	if screen := list.screen.String(); !regexp.MustCompile(`tidy +shutdown`).MatchString(screen) {
		b.t.Errorf("screen: got %v, want tidy listed with shutdown", screen)
	}

	next := b.typing("shell", "box", "--name", "tidy")
	next.answers(`echo "in ${PWD##*/}"`, "in chores")
	_, hint, _ := strings.Cut(next.screen.String(), "to read its output: fleet ")
	hint, _, _ = strings.Cut(hint, "\r")
	if text := b.must("fleet", strings.Fields(hint)...); !strings.HasPrefix(text, "ready\n") {
		b.t.Errorf("fleet %s printed %q", hint, text)
	}
}
