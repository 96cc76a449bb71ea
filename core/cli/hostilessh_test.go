package cli

import (
	"bytes"
	"encoding/json"
	"encoding/pem"
	"net"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/cli/clitest"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/workstation/localstate"
)

// serveHostileSSH runs an SSH server on loopback that accepts every key, and answers every command
// with text that contains control characters. It returns the address and the fingerprint of the
// host key.
func serveHostileSSH(t *testing.T) (addr, fingerprint string) {
	private, _ := clitest.KeyPair(t)
	key, err := ssh.ParsePrivateKey(private)
	if err != nil {
		t.Fatal(err)
	}

	conf := &ssh.ServerConfig{ServerVersion: "SSH-2.0-evil",
		PublicKeyCallback: func(ssh.ConnMetadata, ssh.PublicKey) (*ssh.Permissions, error) { return nil, nil },
		BannerCallback:    func(ssh.ConnMetadata) string { return evil }}
	conf.AddHostKey(key)

	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })

	go func() { // this goroutine ends when the listener is closed
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}

			go func() { // this goroutine ends when the connection is closed
				defer c.Close()
				_, channels, requests, err := ssh.NewServerConn(c, conf)
				if err != nil {
					return
				}

				go ssh.DiscardRequests(requests)
				for ch := range channels {
					if ch.ChannelType() != "session" {
						ch.Reject(ssh.Prohibited, evil)
						continue
					}
					answerEvil(ch)
				}
			}()
		}
	}()

	return l.Addr().String(), ssh.FingerprintSHA256(key.PublicKey())
}

// evilLine is the constant evil as a single line, because fleet shows only the last line of unexpected output.
var evilLine = strings.ReplaceAll(evil, "\n", "\r") + "\n"

func answerEvil(ch ssh.NewChannel) {
	c, requests, err := ch.Accept()
	if err != nil {
		return
	}

	go func() { // this goroutine ends when the SSH channel is closed
		for r := range requests {
			r.Reply(r.Type == "exec", nil)
			if r.Type == "exec" {
				c.Write([]byte(evilLine))
				c.Stderr().Write([]byte(evilLine))
				c.SendRequest("exit-status", false, ssh.Marshal(struct{ Status uint32 }{3}))
				c.Close()
			}
		}
	}()
}

// The commands are run in this order, because the later ones need a pinned host key.
func TestNoCommandPrintsControlCharactersOfHosts(t *testing.T) {
	addr, fingerprint := serveHostileSSH(t)
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		t.Fatal(err)
	}

	plane := httptest.NewTLSServer(hostileAnswers(false))
	defer plane.Close()

	dir := t.TempDir()
	if err := os.Chmod(dir, 0o700); err != nil { // or fleet uses the real runtime directory
		t.Fatal(err)
	}
	getenv := func(k string) string {
		return map[string]string{"HOME": dir, "XDG_RUNTIME_DIR": dir, "PATH": os.Getenv("PATH")}[k]
	}

	private, _ := clitest.KeyPair(t)
	if err := os.WriteFile(dir+"/key", private, 0o600); err != nil {
		t.Fatal(err)
	}

	roots := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: plane.Certificate().Raw})
	p, err := localstate.DirsOf(getenv).SaveLogin(t.Context(), plane.URL, string(roots), "SHA256:x", wire.LoginAnswer{
		SessionToken: "fs_x",
		Person:       "dana",
		Role:         "owner",
		ExpiresAt:    wire.Time{Time: time.Now().Add(time.Hour)},
	})
	if err == nil {
		err = p.Links().Save(t.Context(), localstate.Link{MachineID: evilID, MachineName: "box", Host: "u@127.0.0.1", SSHArgs: []string{"-p", port, "-i", dir + "/key"}})
	}
	if err != nil {
		t.Fatal(err)
	}

	table := commands(installenv.Build{Version: "1"}, reach.OverLinks())
	there := " u@127.0.0.1 -p " + port + " -i " + dir + "/key"
	for _, line := range []string{
		"test" + there, "test -v" + there, "trust --fingerprint " + fingerprint + there,
		"trust ls", "test" + there, "test --json" + there, "install -v" + there,
		"host link " + evilID + there, "update " + evilID, "rollback " + evilID, "uninstall " + evilID, "uninstall --json " + evilID,
		"signers ls " + evilID, "signers rm " + evilID + " --key " + fingerprint, "proxy show " + evilID,
	} {
		app := &command.App{Name: "fleet", GlobalFlags: cmdflags.CommonFlags(), Commands: table}
		words := append([]string{"fleet"}, strings.Fields(line)...)
		var out, errOut bytes.Buffer
		exit := app.MainContext(t.Context(), words, command.IO{Stdin: strings.NewReader(""), Stdout: &out, Stderr: &errOut, Getenv: getenv})
		checkHarmless(t, words, out.String())
		checkHarmless(t, words, errOut.String())
		if strings.Contains(line, "--json") && !json.Valid(out.Bytes()) {
			t.Errorf("%s: this is not JSON: %s", line, &out)
		}

		if said := out.String() + errOut.String(); exit != 0 && !strings.Contains(said, `x1b[31m`) {
			t.Errorf("%s: the text of the host is missing: %s", line, said)
		}
	}
}
