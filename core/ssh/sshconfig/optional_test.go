package sshconfig

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/creack/pty"
	"golang.org/x/sys/unix"
)

func TestResultStopsOnlyProgramThatAsksForNoSecret(t *testing.T) {
	needSSH(t)
	for _, c := range []struct {
		name, prepare string
		echoWasOff    bool
		interrupts    bool
		want          error
	}{
		{name: "user name", prepare: "true", want: ErrConnNotNeeded},
		{name: "single key", prepare: "stty -icanon", want: ErrConnNotNeeded},
		{name: "echo was already off", prepare: "stty -echo", echoWasOff: true, want: ErrConnNotNeeded},
		{name: "password", prepare: "stty -echo"},
		{name: "between two passwords", prepare: "stty -echo; printf First? >&2; read -r _; stty echo"},
		{name: "interrupted password", prepare: "stty -echo", interrupts: true, want: context.Canceled},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			master, tty, before := openTerminal(t, c.echoWasOff)

			// The FIFO stays open for as long as the program lives.
			dir := t.TempDir()
			unix.Mkfifo(dir+"/alive", 0o600)
			script := "exec 3>" + dir + "/alive <$1; " + c.prepare + `; printf Answer: >&2; read -r word; stty echo; echo "$word" >&3`
			os.WriteFile(dir+"/program", []byte(script), 0o600)
			os.WriteFile(dir+"/config", []byte("Match exec \"sh "+dir+"/program "+tty.Name()+"\"\nUser matched\n"), 0o600)
			finalInput := make(chan []byte, 1)
			go func() {
				text, _ := os.ReadFile(dir + "/alive")
				finalInput <- text
			}()

			ctx, interrupt := context.WithCancel(t.Context())
			defer interrupt()
			var user sync.WaitGroup
			ctx = WithOptionalConn(ctx, func(ctx context.Context) bool {
				screen := bufio.NewReader(master)
				if strings.Contains(c.prepare, "First?") {
					screen.ReadString('?')
					master.WriteString("wrong\n")
				}
				screen.ReadString(':')

				// The user continues once fleet has looked at the terminal.
				asks := ctx.Value(modeWatcherKey{}).(*atomic.Pointer[termModeWatcher]).Load().mayBeTypingPassword()
				switch {
				case c.interrupts:
					master.WriteString("half")
					user.Go(interrupt)
				case asks:
					user.Go(func() { master.WriteString("secret\n") })
				}
				return true
			})

			terminal := NewMatchExecTerminal(tty, func(context.Context) (func(), error) { return func() {}, nil })
			r := Resolver{Getenv: os.Getenv, Terminal: func() *MatchExecTerminal { return terminal }}
			_, err := r.Resolve(ctx, "web", Flags{ConfigFile: dir + "/config"})
			user.Wait()
			if !errors.Is(err, c.want) {
				t.Fatalf("got %v, want %v", err, c.want)
			}
			if after, err := unix.IoctlGetTermios(int(tty.Fd()), ioctlGetTermios); err != nil || *after != before {
				t.Errorf("got the modes %+v (%v), want %+v", after, err, before)
			}

			want := ""
			switch {
			case c.interrupts: // a real Ctrl-C reaches the program too
				master.WriteString("\n")
				want = "\n"
			case c.want == nil:
				want = "secret\n"
			}
			if got := string(<-finalInput); got != want {
				t.Errorf("the program read %q, want %q", got, want)
			}
		})
	}
}

func TestProgramIsStoppedTenSecondsAfterItsLastPassword(t *testing.T) {
	_, tty, before := openTerminal(t, false)
	setEcho := func(on bool) {
		modes := before
		if !on {
			modes.Lflag &^= unix.ECHO
		}
		if err := unix.IoctlSetTermios(int(tty.Fd()), ioctlFlushSetTermios, &modes); err != nil {
			t.Fatal(err)
		}
	}

	synctest.Test(t, func(t *testing.T) {
		result := make(chan bool)
		ctx, stop := cancelWhenNotNeeded(WithOptionalConn(t.Context(), func(context.Context) bool { return <-result }))
		defer stop()
		newTermModeWatcher(ctx, tty)
		setEcho(false)
		result <- true

		for _, step := range []struct {
			name    string
			echo    bool
			lasts   time.Duration
			stopped bool
		}{
			{"a slow first attempt", false, time.Minute, false},
			{"the pause after a wrong password", true, 9 * time.Second, false},
			{"the second attempt", false, time.Second, false},
			{"a hang", true, 11 * time.Second, true},
		} {
			setEcho(step.echo)
			synctest.Sleep(step.lasts)
			if got := wasCanceledAsUnneeded(ctx); got != step.stopped {
				t.Fatalf("after %s: got stopped = %t, want %t", step.name, got, step.stopped)
			}
		}
	})
}

func TestSuspendedTimeDoesNotCountAsPause(t *testing.T) {
	_, tty, withEcho := openTerminal(t, false)
	withoutEcho := withEcho
	withoutEcho.Lflag &^= unix.ECHO

	synctest.Test(t, func(t *testing.T) {
		w := newTermModeWatcher(t.Context(), tty)
		for _, step := range []struct {
			name  string
			modes unix.Termios
			after time.Duration
			waits bool
		}{
			{"the prompt", withoutEcho, 0, true},
			{"fg, after the shell turned echo on", withEcho, time.Minute, true},
			{"typing", withEcho, 9 * time.Second, true},
			{"a hang", withEcho, 2 * time.Second, false},
		} {
			if err := unix.IoctlSetTermios(int(tty.Fd()), ioctlFlushSetTermios, &step.modes); err != nil {
				t.Fatal(err)
			}
			time.Sleep(step.after)
			if got := w.mayBeTypingPassword(); got != step.waits {
				t.Errorf("%s: got waits = %t, want %t", step.name, got, step.waits)
			}
		}
	})
}

func TestBackgroundCommandWaitsForNoPassword(t *testing.T) {
	if os.Getenv("TEST_AS_JOB") != "" {
		w := &termModeWatcher{fd: int(os.Stdout.Fd())}
		w.lastEchoOffAt.Store(new(time.Now().Add(time.Hour)))
		fmt.Println("waits:", w.mayBeTypingPassword())
		return
	}

	for script, want := range map[string]string{`"$0" "$1"; exit`: "waits: true", `"$0" "$1" & wait`: "waits: false"} {
		shell := exec.CommandContext(t.Context(), "sh", "-mc", script, os.Args[0], "-test.run=^"+t.Name()+"$")
		shell.Env = append(os.Environ(), "TEST_AS_JOB=1")
		master, err := pty.Start(shell)
		if err != nil {
			t.Fatal(err)
		}

		screen, _ := io.ReadAll(master) // Linux reports the end as an error
		if err := errors.Join(shell.Wait(), master.Close()); err != nil || !strings.Contains(string(screen), want) {
			t.Errorf("%s: got %q and the error %v, want %q", script, screen, err, want)
		}
	}
}

func openTerminal(t *testing.T, withoutEcho bool) (master, tty *os.File, modes unix.Termios) {
	master, tty, err := pty.Open()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		master.Close()
		tty.Close()
	})

	current, err := unix.IoctlGetTermios(int(tty.Fd()), ioctlGetTermios)
	if err == nil && withoutEcho {
		current.Lflag &^= unix.ECHO
		err = unix.IoctlSetTermios(int(tty.Fd()), ioctlFlushSetTermios, current)
	}
	if err != nil {
		t.Fatal(err)
	}
	return master, tty, *current
}
