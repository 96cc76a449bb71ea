package sshconfig

import (
	"bufio"
	"context"
	"errors"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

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
		{name: "user name", prepare: "true", want: ErrNotNeeded},
		{name: "single key", prepare: "stty -icanon", want: ErrNotNeeded},
		{name: "echo was already off", prepare: "stty -echo", echoWasOff: true, want: ErrNotNeeded},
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
			lastWords := make(chan []byte, 1)
			go func() {
				text, _ := os.ReadFile(dir + "/alive")
				lastWords <- text
			}()

			ctx, interrupt := context.WithCancel(t.Context())
			defer interrupt()
			var user sync.WaitGroup
			ctx = Optional(ctx, func(ctx context.Context) bool {
				screen := bufio.NewReader(master)
				if strings.Contains(c.prepare, "First?") {
					screen.ReadString('?')
					master.WriteString("wrong\n")
				}
				screen.ReadString(':')

				// The user continues once fleet has looked at the terminal.
				asks := ctx.Value(modesKey{}).(*atomic.Pointer[modeWatch]).Load().asksForSecret()
				switch {
				case c.interrupts:
					master.WriteString("half")
					user.Go(interrupt)
				case asks:
					user.Go(func() { master.WriteString("secret\n") })
				}
				return true
			})

			terminal := NewTerminal(tty, func(context.Context) (func(), error) { return func() {}, nil })
			r := Resolver{Getenv: os.Getenv, Terminal: func() *Terminal { return terminal }}
			_, err := r.Resolve(ctx, "web", Flags{ConfigFile: dir + "/config"})
			user.Wait()
			if !errors.Is(err, c.want) {
				t.Fatalf("got %v, want %v", err, c.want)
			}
			if after, err := unix.IoctlGetTermios(int(tty.Fd()), getModes); err != nil || *after != before {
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
			if got := string(<-lastWords); got != want {
				t.Errorf("the program read %q, want %q", got, want)
			}
		})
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

	current, err := unix.IoctlGetTermios(int(tty.Fd()), getModes)
	if err == nil && withoutEcho {
		current.Lflag &^= unix.ECHO
		err = unix.IoctlSetTermios(int(tty.Fd()), flushAndSetModes, current)
	}
	if err != nil {
		t.Fatal(err)
	}
	return master, tty, *current
}
