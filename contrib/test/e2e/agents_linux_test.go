//go:build integration

package e2e

import (
	"errors"
	"io"
	"os/exec"
	"regexp"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
)

// inlineAgent prints 62 lines between spinner frames that exceed the raw tail many times, and then waits.
const inlineAgent = `clear; for step in $(seq 62); do
	echo "step $step done"; yes "$(printf 'Thinking, and thinking some more\033[2K\033[1A')" | head -n 600; done
printf '\r\033[JMay I push?'; exec cat`

func (b devBox) showsTranscript() {
	b.must("fleet", "exec", "-t", "--detach", "--name", "inline", "box", "--", "sh", "-c", inlineAgent)
	b.waitForSession("the question", func(s wire.Session) bool { return s.Name == "inline" && s.ForegroundProgram == "cat" })
	window := b.typing("attach", "box", "inline")
	window.shows("May I push?")
	screen := window.screen.String()
	if strings.Count(screen, " done") != 62 || strings.Contains(screen, "Thinking") {
		b.t.Errorf("the transcript is incomplete, or has erased text: %q", screen)
	}
	if strings.Contains(screen, "\x1b[2J") || strings.Contains(screen, "skipped") {
		b.t.Errorf("the return clears the window, or claims a gap: %q", screen)
	}
	window.leaves()

	wantText := func(end string) {
		b.t.Helper()
		if text := b.must("fleet", "attach", "--text", "box", "inline"); !strings.HasPrefix(text, "step 1 done\n") || !strings.HasSuffix(text, end) {
			b.t.Errorf("got %q", text)
		}
	}
	wantText("step 62 done\nMay I push?\n")
	b.must("fleet", "kill", "box", "inline")
	if b.waitForSession("the end", func(s wire.Session) bool { return s.Name == "inline" && s.Exit != nil }).EndedUnread {
		b.t.Error("a killed session shows as unread")
	}
	wantText("May I push?\n")
}

// standsInForTerminal runs a detached program that waits for a focus report and the cursor's position.
func (b devBox) standsInForTerminal() {
	b.must("fleet", "exec", "-t", "--detach", "box", "--", "sh", "-c",
		`stty raw -echo; printf '\033[?1004hab\033[6n'; { head -c 9 | tr '\033' ^; echo; } >reports.new; mv reports.new reports`)
	b.awaitFile("reports", "^[O^[1;3R\n")
}

func (b devBox) takesPipedKeys() {
	b.env = append(b.env, "COLORTERM=truecolor")
	b.must("fleet", "exec", "-t", "--detach", "--name", "keys", "box", "--", "sh")
	b.shell(`echo 'echo $FLEET_SESSION_NAME $COLORTERM >first' | fleet attach --detach box keys
mkfifo shown; echo 'echo $((6*7))' | fleet attach -i box keys >shown 2>/dev/null & client=$!
sed -n '/42/q' shown; kill $client 2>/dev/null || true; wait $client || true
echo 'cp first second' | fleet attach --detach box keys`, "")
	b.awaitFile("second", "keys truecolor\n")
	b.shell("echo exit | fleet attach --detach box keys", "")
	b.waitForSession("the end", func(s wire.Session) bool { return s.Name == "keys" && s.Exit != nil })
	b.fails(127, "no-such-program", "exec", "--detach", "box", "--", "no-such-program")
}

// discardsBlindKeys types Enter while the connection is down and the program asks a question.
func (b devBox) discardsBlindKeys() {
	window := b.typing("exec", "-t", "box", "--", "sh", "-c", `stty intr undef kill '^C'; echo begun; for n in 1 2; do
	until [ -e ask$n ]; do sleep 0.1; done; echo "Push $n?"; echo asked >asked$n; read answer; echo "answer $n is [$answer]"; done`)
	window.shows("begun")
	ask := func(n string) {
		b.sh(b.h, "dana", "touch ~/ask"+n)
		b.awaitFile("asked"+n, "asked\n")
	}

	b.ssh.Stall() // the connection survives, so the key arrives as it would with ssh
	io.WriteString(window.terminal, "\n")
	window.shows(`connection lost (no answer); keys are waiting; Ctrl-\ detaches`)
	io.WriteString(window.terminal, "\x03") // must not leave the session, where it only erases an empty line
	ask("1")
	b.ssh.Flow()
	window.shows("answer 1 is []")

	b.ssh.Refuse(true) // the key waits in the client
	b.ssh.Reset()
	window.shows("not reconnected yet")
	io.WriteString(window.terminal, "\n")
	ask("2")
	b.ssh.Refuse(false)
	b.poll("the notice", func() error {
		if _, after, _ := strings.Cut(window.screen.String(),
			"Push 2?"); !strings.Contains(after[strings.LastIndex(after, "discarding keys")+1:], "discarded the keys") {
			return errors.New(after)
		}
		return nil
	})
	window.answers("never", "answer 2 is [never]")
	window.ends("")
}

// dropsCtrlCOnDetach presses Ctrl-C at "connection lost", and detaches. The shared connection then recovers (R34).
func (b devBox) dropsCtrlCOnDetach() {
	window := b.typing("exec", "-t", "--name", "job", "box", "--", "sh", "-c", "echo begun; cat >typed")
	window.shows("begun")

	b.ssh.Stall()
	io.WriteString(window.terminal, "before\n")
	window.shows("keys are waiting")
	io.WriteString(window.terminal, "during\n\x03\x1c")
	window.shows("your Ctrl-C was not sent")
	window.ends("to reattach")
	b.ssh.Flow()

	b.awaitFile("typed", "before\n")
	b.shell("echo after | fleet attach --detach box job", "")
	b.awaitFile("typed", "before\nafter\n")

	b.shell(regexp.MustCompile(`fleet kill box \w+`).FindString(window.screen.String()), "")
	b.waitForSession("the end", func(s wire.Session) bool { return s.Name == "job" && s.Exit != nil })
}

// discardsKeysTypedAtDepot types Enter while attach still waits for the machine.
func (b devBox) discardsKeysTypedAtDepot() {
	b.must("fleet", "exec", "-t", "--detach", "--name", "asks", "box", "--", "sh", "-c", `echo "Push?"; read answer; echo "the answer is [$answer]"`)
	b.poll("the question", func() error {
		if text := b.must("fleet", "attach", "--text", "box", "asks"); text != "Push?\n" {
			return errors.New(text)
		}
		return nil
	})

	b.crashRelay()
	b.poll("the end of the relay", func() error {
		if shown := b.must("fleet", "show", "box"); strings.Contains(shown, "still open") {
			return errors.New(shown)
		}
		return nil
	})
	resume := b.suspend(b.h)
	window := b.typing("attach", "--via-depot", "box", "asks")
	window.shows("to connect through the depot")
	io.WriteString(window.terminal, "\n")
	resume()
	window.shows("discarded the keys")
	window.shows("Push?")
	window.answers("no", "the answer is [no]")
	window.ends("")
}

// keepsKeysFromRedirectedAttach saves a job's output at a terminal, and stops that with Ctrl-C.
func (b devBox) keepsKeysFromRedirectedAttach() {
	b.must("fleet", "exec", "-t", "--detach", "--name", "build", "box", "--", "sh", "-c", "echo building; exec cat")
	save := func(flag string) *typedShell {
		script := `"$0" attach box build ` + flag + ` | sed -u 's/^/piped: /'`
		window := b.typingInto(exec.CommandContext(b.t.Context(), "sh", "-c", "trap : INT; "+script, b.bin+"/fleet"))
		window.shows("piped: building")
		return window
	}

	window := save("")
	window.shows("keys are not sent")
	io.WriteString(window.terminal, "blind\n\x03")
	window.ends("to reattach")

	window = save("-i")
	window.answers("wanted", "piped: wanted")
	if screen := window.screen.String(); strings.Contains(screen, "blind") {
		b.t.Errorf("the session got keys without -i: %q", screen)
	}

	// The name no longer leads to this session.
	id := b.show("box").ID
	b.must("fleet", "rename", "box", "former")
	io.WriteString(window.terminal, "\x1c")
	window.ends("to reattach: fleet attach " + id + " build")
	b.must("fleet", "rename", "former", "box")
	b.must("fleet", "kill", "box", "build")
}
