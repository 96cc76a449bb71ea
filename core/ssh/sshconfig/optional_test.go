package sshconfig

import (
	"bufio"
	"context"
	"errors"
	"io"
	"os"
	"testing"

	"github.com/creack/pty"
	"golang.org/x/sys/unix"
)

func TestAbandonedPromptLeavesNothingBehind(t *testing.T) {
	needSSH(t)
	t.Chdir(t.TempDir())
	master, tty, err := pty.Open()
	if err != nil {
		t.Fatal(err)
	}
	defer master.Close()
	defer tty.Close()

	// The FIFO stays open for as long as the program lives.
	unix.Mkfifo("alive", 0o600)
	os.WriteFile("program", []byte(`exec 3>alive; stty -echo <$1; printf Password: >&2; sleep 60; echo survived >&3`), 0o600)
	os.WriteFile("config", []byte("Match exec \"sh program "+tty.Name()+"\"\nUser matched\n"), 0o600)
	lastWords := make(chan []byte, 1)
	go func() {
		text, _ := os.ReadFile("alive")
		lastWords <- text
	}()

	ctx := Optional(t.Context(), func(context.Context) bool {
		if got, _ := bufio.NewReader(master).ReadString(':'); got != "Password:" {
			t.Errorf("got %q, want the prompt", got)
		}
		go io.Copy(io.Discard, master) // this goroutine ends when the terminal is closed
		return true
	})

	terminal := NewTerminal(tty, func(context.Context) (func(), error) { return func() {}, nil })
	r := Resolver{Getenv: os.Getenv, Terminal: func() *Terminal { return terminal }}
	if _, err := r.Resolve(ctx, "web", Flags{ConfigFile: "config"}); !errors.Is(err, ErrNotNeeded) {
		t.Fatalf("got %v, want %v", err, ErrNotNeeded)
	}

	if got := <-lastWords; len(got) > 0 {
		t.Error("the program outlived ssh")
	}
	if modes, err := unix.IoctlGetTermios(int(tty.Fd()), getModes); err != nil || modes.Lflag&unix.ECHO == 0 {
		t.Errorf("got modes %+v (%v), want echo", modes, err)
	}
}
