//go:build integration

package e2e

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/crypto/ssh"
)

// codeBastion is an SSH server that asks for the code "right", and forwards to one target.
type codeBastion struct {
	port         int
	wrongAnswers atomic.Int32
	mayAsk       chan struct{} // each login waits for a value
}

func (w *world) codeBastion(target string) *codeBastion {
	file, _ := w.newKey("bastion-host")
	text, _ := os.ReadFile(file)
	key, err := ssh.ParsePrivateKey(text)
	if err != nil {
		w.t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		w.t.Fatal(err)
	}

	b := &codeBastion{port: l.Addr().(*net.TCPAddr).Port, mayAsk: make(chan struct{}, 1)}
	config := &ssh.ServerConfig{KeyboardInteractiveCallback: b.askCode}
	config.AddHostKey(key)
	var wg sync.WaitGroup
	w.t.Cleanup(func() { l.Close(); wg.Wait() })
	wg.Go(func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			context.AfterFunc(w.t.Context(), func() { conn.Close() })
			select {
			case <-b.mayAsk:
				wg.Go(func() { forwardAfterLogin(conn, config, target) })
			case <-w.t.Context().Done():
			}
		}
	})
	return b
}

func (b *codeBastion) askCode(_ ssh.ConnMetadata, ask ssh.KeyboardInteractiveChallenge) (*ssh.Permissions, error) {
	answers, err := ask("", "", []string{"Code: "}, []bool{false})
	if err == nil && answers[0] != "right" {
		b.wrongAnswers.Add(1)
		return nil, os.ErrPermission
	}
	return nil, err
}

func forwardAfterLogin(conn net.Conn, config *ssh.ServerConfig, target string) {
	defer conn.Close()
	_, channels, requests, err := ssh.NewServerConn(conn, config)
	if err != nil {
		return
	}
	go ssh.DiscardRequests(requests)

	far, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	defer far.Close()
	for opening := range channels {
		if channel, _, err := opening.Accept(); err == nil {
			go io.Copy(channel, far)
			io.Copy(far, channel)
			return
		}
	}
}

func TestBastionGetsOnlyCodesThatUserTyped(t *testing.T) { // R32
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	bastion := w.codeBastion(h.Addr() + ":22")
	config := w.sshConfig(fmt.Sprintf(`
Host bastion
  HostName 127.0.0.1
  Port %d
  NoHostAuthenticationForLocalhost yes
Host box
  HostName %s
  User dana
  IdentityFile %s
  ProxyCommand ssh -F %s/ssh_config -W %%h:%%p bastion
`, bastion.port, h.Addr(), w.lab.KeyPath(), w.dir))

	install := append([]string{"install", "box", "--name", "box", "--fingerprint", w.fingerprint(h)}, config...)
	exec := []string{"exec", "box", "--", "echo", "arrived"}
	plain := w.env
	deadDialog := []string{"DISPLAY=stale", "SSH_ASKPASS=/bin/false"}
	for _, step := range []struct {
		name       string
		args       []string
		keys, want string
		wantWrong  int32
		env        []string
	}{
		{"install", install, "right\n", "first-check", 0, nil},
		{"through the mux", exec, "right\n", "arrived", 0, nil},
		{"Ctrl-D", exec, "\x04", "got no answer", 0, nil},
		{"wrong code", exec, "wrong\n", "rejected", 1, nil},
		{"dialog cannot open", exec, "right\n", "arrived", 0, deadDialog},
	} {
		w.env = slices.Concat(plain, step.env)
		at := w.atTerminal(append([]string{"--no-mux"}, step.args...)...)
		io.WriteString(at.keys, "typed ahead\n")
		w.screen(&at.screen, "typed ahead")
		bastion.mayAsk <- struct{}{}

		w.screen(&at.screen, "Code: ")
		io.WriteString(at.keys, step.keys)
		w.screen(&at.screen, step.want)
		<-at.exit
		if got := bastion.wrongAnswers.Swap(0); got != step.wantWrong || strings.Contains(at.screen.String(), "right\r") {
			t.Errorf("%s: got %d wrong answers, want %d and no echo: %q", step.name, got, step.wantWrong, at.screen.String())
		}
	}

	close(bastion.mayAsk)
	for _, env := range [][]string{deadDialog, nil} {
		w.env = slices.Concat(plain, env)
		script := w.run("fleet", exec...)
		if got := bastion.wrongAnswers.Load(); got != 0 || !strings.Contains(script.err, "ControlMaster auto") {
			t.Errorf("script with %q: got %d wrong answers, want none and the recipe: %s", env, got, script)
		}
	}
}
