//go:build integration

package e2e

import (
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"time"

	"fleet.example/fleet/contrib/test/lab/wan"
)

// tickingVim prints the cursor's column and a clock, so that the user misses output in every stall.
const tickingVim = `set nocompatible ruler noswapfile
call timer_start(500, {-> execute('let &statusline = "clock " . localtime()')}, {'repeat': -1})
set laststatus=2`

// typesLikeSSHWithTmux types the same keys into two editors, over the same link.
func (b devBox) typesLikeSSHWithTmux() {
	needs(b.t, "tmux", "vim")
	b.sh(b.h, "dana", "cat >~/ticking.vim <<'END'\n"+tickingVim+"\nEND")
	const vim = "vim -i NONE -u ticking.vim "
	b.must("fleet", "exec", "-t", "--detach", "--name", "editor", "box", "--", "sh", "-c", vim+"by-fleet")
	ssh := b.typingInto(exec.CommandContext(b.t.Context(), "ssh", "-t", "-F", "/dev/null", "-i", b.lab.KeyPath(),
		"-o", "UserKnownHostsFile="+b.saveScript("known", b.h.KnownHosts()), "-o", "HostKeyAlias="+b.h.Addr(),
		"ssh://dana@"+b.ssh.Addr(), "tmux -f /dev/null new '"+vim+"by-ssh'"))
	ssh.shows("clock ")
	fleet := b.typing("attach", "box", "editor")
	both := io.MultiWriter(ssh.terminal, fleet.terminal)
	var want strings.Builder
	text := io.MultiWriter(both, &want)
	io.WriteString(both, "i")
	io.WriteString(text, "typed-ahead")
	fleet.shows("clock ")

	keys := time.NewTicker(100 * time.Millisecond)
	defer keys.Stop()
	typeFor := func(d time.Duration) {
		for end := time.Now().Add(d); time.Now().Before(end); <-keys.C {
			io.WriteString(text, rand.Text()[:1])
		}
	}
	for _, stall := range []time.Duration{6 * time.Second, 15 * time.Second} {
		b.ssh.Stall()
		io.WriteString(text, strings.Repeat("a pasted line\n", 20))
		typeFor(stall)
		b.ssh.Flow()
		typeFor(time.Second)
	}
	io.WriteString(both, "\x0f:wq\r") // Ctrl-O, which unlike Escape depends on no timing
	b.awaitFile("by-ssh", want.String()+"\n")
	b.awaitFile("by-fleet", want.String()+"\n")
}

// keepsKeysOfReplacedConnection types after a NAT router has forgotten the connection, while the program prints.
func (b devBox) keepsKeysOfReplacedConnection() {
	window := b.typing("exec", "-t", "box", "--", "sh", "-c", `while sleep 0.2; do echo tick; done & read line; kill $!; echo "got [$line]"`)
	window.shows("tick")
	b.ssh.Forget()
	window.answers("every key", "got [every key]")
	window.ends("reconnected")
}

// copiesBesideShell counts the bytes that a keystroke waits behind, because a time would depend on the host's load.
func (b devBox) copiesBesideShell() {
	const size = 3 << 20
	b.sh(b.h, "dana", fmt.Sprint("head /dev/urandom >~/results -c ", size))
	window := b.typing("shell", "box")
	window.answers("echo $((6*7))=", "42=")

	b.ssh.SetProfile(wan.Profile{DownBytes: 100_000})
	defer b.ssh.SetProfile(wan.Profile{})

	start := b.ssh.Forwarded(wan.Down)
	download := b.typing("cp", "box:results", b.dir+"/results")
	b.poll("the copy", func() error {
		if n := b.ssh.Forwarded(wan.Down) - start; n < size/10 {
			return fmt.Errorf("%d bytes so far", n)
		}
		return nil
	})

	typedAt := b.ssh.Forwarded(wan.Down)
	window.answers("echo $((7*8))=", "56=")
	if n := b.ssh.Forwarded(wan.Down) - typedAt; n > size/2 { // an SSH channel alone allows 2 MiB
		b.t.Errorf("the echo waited behind %d bytes", n)
	}

	b.ssh.SetProfile(wan.Profile{})
	download.ends("")
	got, err := os.ReadFile(b.dir + "/results")
	if want, _ := os.ReadFile(b.home + "results"); err != nil || string(got) != string(want) {
		b.t.Errorf("the copy differs: %d bytes, error %v", len(got), err)
	}
	window.answers("exit", "logout")
}
