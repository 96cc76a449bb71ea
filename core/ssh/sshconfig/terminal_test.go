package sshconfig

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"
)

func TestMatchExecOfManyHostsAtTerminal(t *testing.T) {
	needSSH(t)
	const hosts = 3
	for _, tt := range []struct {
		name, program string
		wantURLs      int
	}{
		{"one login serves all", `[ -s screen ] || echo https://login.invalid >&2; until [ -s screen ]; do sleep 0.1; done`, 1},
		{"silent programs run together", `touch ran-$1; until [ $(ls ran-* | wc -l) = 3 ]; do sleep 0.1; done`, 0},
		{"browser outlives ssh", `(while [ -e config ]; do sleep 0.1; done) &`, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			os.WriteFile("program", []byte(tt.program), 0o600)
			os.WriteFile("config", []byte("Match exec \"sh program %h\"\nUser matched\n"), 0o600)
			screen, err := os.Create("screen")
			if err != nil {
				t.Fatal(err)
			}
			defer screen.Close()

			terminal := NewMatchExecTerminal(screen, func(context.Context) (func(), error) { return func() {}, nil })
			r := Resolver{Getenv: os.Getenv, Terminal: func() *MatchExecTerminal { return terminal }}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			var wg sync.WaitGroup
			for i := range hosts {
				wg.Go(func() {
					if c, err := r.Resolve(ctx, fmt.Sprint("web", i), Flags{ConfigFile: "config"}); err != nil || c.User != "matched" {
						t.Errorf("got %v, error %v; want the user matched", c, err)
					}
				})
			}
			wg.Wait()

			if got, _ := os.ReadFile("screen"); strings.Count(string(got), "https://") != tt.wantURLs {
				t.Errorf("got %q, want %d URLs", got, tt.wantURLs)
			}
		})
	}
}

func TestQuestionAtHiddenTerminalIsNoticed(t *testing.T) {
	q := sshInvocation{program: "/bin/sh", args: []string{"-c", "printf 'Code: ' >/dev/tty; read code </dev/tty"}}
	if _, _, err := q.run(t.Context(), time.Minute, runOnHiddenPTY); !errors.Is(err, errWaitsForUser) {
		t.Errorf("got %v, want %v", err, errWaitsForUser)
	}
}

func TestHiddenProgramThatReportsProgressCanFinish(t *testing.T) {
	const inTime = queryTimeout - time.Second
	for _, tt := range []struct {
		name, screen, stderr string
		running              time.Duration
		want                 bool
	}{
		{"notice at terminal", "renewing\r\n", "", inTime, false},
		{"progress bar", "[##  ]", "", inTime, false},
		{"mentions a URL", "", "signing at https://vault.invalid\n", inTime, false},
		{"unfinished line", "", "renewing: ", inTime, false},
		{"silent", "", "", 2 * queryTimeout, false},
		{"prompt at terminal", "Code: ", "", minRunBeforeOutput, true},
		{"unusual prompt at terminal", "Code\r\n", "", queryTimeout, true},
		{"prompt on stderr", "", "Code: ", queryTimeout, true},
		{"login URL", "", "visit https://login.invalid\n", queryTimeout, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if got := seemsToWaitForUser(tt.screen, tt.stderr, tt.running); got != tt.want {
				t.Errorf("got %v, want %v", got, tt.want)
			}
		})
	}
}

func TestTimeoutQuotesProgram(t *testing.T) {
	got := timeoutError("web", queryTimeout, "debug1: Executing command\r\nVisit https://login.invalid\n").Error()
	if want := "within 20s; it printed: Visit https://login.invalid"; !strings.Contains(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
