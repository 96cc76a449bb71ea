//go:build integration

package e2e

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/creack/pty"
)

// typist types at an interactive shell.
type typist struct {
	w      *world
	keys   io.Writer
	screen lockedBuffer
}

const shellPrompt = "READY>"

// startShell starts a shell on a terminal, in the operator's home directory.
func (w *world) startShell(name string, args ...string) *typist {
	cmd := exec.Command(name, args...)
	cmd.Dir, cmd.Env = w.dir+"/home", append(slices.Clone(w.env), "TERM=dumb")
	terminal, err := pty.StartWithSize(cmd, &pty.Winsize{Rows: 50, Cols: 300})
	if err != nil {
		w.t.Fatal(err)
	}
	s, ended := &typist{w: w, keys: terminal}, make(chan struct{})
	go func() { io.Copy(&s.screen, terminal); close(ended) }()
	w.t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait(); terminal.Close(); <-ended })
	s.await(0, "")
	return s
}

// await waits until the screen shows the text `mark` and then a prompt. It returns the output between `offset` and
// that text.
func (s *typist) await(offset int, mark string) (before string) {
	s.w.poll("the prompt", func() error {
		var after string
		if before, after, _ = strings.Cut(s.screen.String()[offset:], mark); !strings.Contains(after, shellPrompt) {
			return fmt.Errorf("the screen shows %q", s.screen.String()[offset:])
		}
		return nil
	})
	return before
}

// lastWord types the keys after "fleet ", and returns the last argument that fleet would get.
func (s *typist) lastWord(keys string) string {
	offset := len(s.screen.String())
	io.WriteString(s.keys, "fleet "+keys+"\x01sh last.sh \r") // Ctrl-A moves to the start of the line
	_, word, _ := strings.Cut(s.await(offset, "]END"), "WORD[")
	return word
}

func TestCompletionInRealShells(t *testing.T) {
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	w.install(h, "dana", "box", "--label", "env=prod")
	w.must("fleet", "workspace", "create", "box", "website")
	w.must("fleet", "file", "write", "-w", "website", "box:index.html")
	session := w.detach("box", "true")
	odd := []string{`a b'c"d`, "b$(touch ran)", "c;touch ran", "d(touch ran)", "e*?[x]{1,2}!!~#&|<>", "f:ü=@", "g';touch ran;'"}
	script := "mkdir odd && ln -s odd link && cd odd && touch"
	for _, name := range append(odd, "x`touch ran`", "x\ntouch ran", "x\x1b[2J", "xz", "y z") {
		script += " " + quote(name)
	}
	w.sh(h, "dana", script)

	w.startMux()
	if out := w.must("fleet", "__complete", "words", "file", "ls", "box:"); out != "words\n" || len(w.mux().Connections) > 0 {
		t.Errorf("completion has opened a connection: %q", out)
	}
	w.must("fleet", "sessions", "box")

	lines := map[string]string{
		"unins\t": "uninstall", "person k\ta\t": "add", "ls --pres\tab\t": "absent", "ls --presence=ab\t": "--presence=absent",
		"show b\t": "box", "ls -l e\t\t": "env=prod", "attach box \t": session.ID, "exec box -w \t": "website",
		"file cat -w website box:i\t": "box:index.html", "exec box --dir o\tx": "odd/x",
		"install --hosts la\t": "last.sh", "install --hosts=la\t": "--hosts=last.sh", "cp ./la\t": "./last.sh",
		"cp b\tli\tx\t": "box:link/xz", "file cat box:odd/a\\ \t": "box:odd/" + odd[0], "file cat 'box:odd/y\t": "box:odd/y z",
	}

	for _, name := range odd {
		lines["file cat box:odd/"+name[:1]+"\t"] = "box:odd/" + name
	}

	// Create the directory generated_completions, or fish would start to read all manual pages in the background.
	for _, dir := range []string{".config/fish/completions", ".local/share/fish/generated_completions", ".cache/fish/generated_completions", ".zsh"} {
		if err := os.MkdirAll(w.dir+"/home/"+dir, 0o700); err != nil {
			t.Fatal(err)
		}
	}

	for name, text := range map[string]string{
		"last.sh": `for word; do :; done; printf 'WORD[%s]END\n' "$word"`,
		".bashrc": `eval "$(fleet completion bash)"; PS1='` + shellPrompt + `'`,
		".zshrc": `fpath=(~/.zsh $fpath); autoload compinit; compinit -u -D; bindkey -e; setopt interactive_comments; PS1='` +
			shellPrompt + `'`,
		".zsh/_fleet":                         w.must("fleet", "completion", "zsh"),
		".config/fish/config.fish":            `function fish_prompt; echo '` + shellPrompt + `'; end`,
		".config/fish/completions/fleet.fish": w.must("fleet", "completion", "fish"),
	} {
		if err := os.WriteFile(w.dir+"/home/"+name, []byte(text+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	for _, shell := range []string{"bash", "zsh", "fish"} {
		s := w.startShell(shell, "-i")
		for keys, want := range lines {
			if strings.Contains(keys, "'") { // close the quote, or the shell would wait for more input if the completion finds nothing
				keys += " #'"
			}
			// Retry, because completion gives up after a second, and a busy computer can take longer.
			w.poll("the completion", func() error {
				if got := s.lastWord(keys); got != want {
					return fmt.Errorf("%s completes %q to %q, want %q", shell, keys, got, want)
				}
				return nil
			})
		}

		if _, err := os.Stat(w.dir + "/home/ran"); err == nil {
			t.Fatalf("%s has run the name of a file", shell)
		}
	}
}
