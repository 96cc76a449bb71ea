//go:build integration

package e2e

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/crypto/ssh/agent"
)

// sshLine runs the script $1, which has no single quote or backslash.
const sshLine = `ssh -F ssh_config $M "sh -c '$1'"`

// commandStreams are the ways to run the script $1 with input and output.
var commandStreams = []struct {
	name, fleet, openSSH string
	afterReaderCloses    string
}{
	{"exec", `fleet exec -i $M -- sh -c "$1"`, sshLine, commandEnded},
	{"rsh", `fleet rsh $M "sh -c '$1'"`, sshLine, commandEnded},
	{"attach", attachLine, "", commandContinues},
}

// attachLine attaches to the session $1.
const attachLine = `fleet attach -i $M "$1"`

// startScript runs a script through one of the commandStreams. For attach, it first starts a session and abandons it.
func (s *stage) startScript(line, script string) *process {
	if line != attachLine {
		return s.start(line, script)
	}

	first := s.start(commandStreams[0].fleet, "echo $FLEET_SESSION >session; read go; "+script)
	s.awaitOnMachine("test -s session")
	first.kill()

	p := s.start(line, strings.TrimSpace(s.onMachine("cat session; rm session")))
	io.WriteString(p.stdin, "go\n")
	return p
}

const (
	inputEnded       = "the input ended"
	inputStaysOpen   = "the session reports unfinished input"
	commandEnded     = "the command ended"
	commandContinues = "the command continues"
)

// endless repeats the payload.
type endless struct{ offset int }

func (e *endless) Read(p []byte) (int, error) {
	n := copy(p, payload[e.offset%len(payload):])
	e.offset += n
	return n, nil
}

func commandScenes() (scenes []scene) {
	for _, c := range commandStreams {
		add := func(name, want string, play func(*stage, string) string) {
			scenes = append(scenes, scene{name: c.name + "/" + name, fleet: c.fleet, openSSH: c.openSSH, play: play, want: want})
		}

		add("client half-closes", "the payload, exit 7; the payload", func(s *stage, line string) string {
			p := s.startScript(line, "cat >got; cat got; cat got >&2; exit 7")
			p.send(strings.NewReader(payload))
			return p.outcome() + "; " + describe(p.stderr.String())
		})
		add("command half-closes", `"", exit 0; the payload`, func(s *stage, line string) string {
			p := s.startScript(line, "cat /opt/payload; exec >&- 2>&-; cat >got")
			if got := p.readPayload(); got != payload {
				return describe(got)
			}
			p.send(strings.NewReader(payload))
			return p.outcome() + "; " + describe(s.onMachine("cat got"))
		})
		add("command exits first", "the payload, exit 0", func(s *stage, line string) string {
			p := s.startScript(line, fmt.Sprint("head -c ", len(payload)))
			p.send(&endless{})
			return p.outcome()
		})
		add("command dies", "the payload, exit 137", func(s *stage, line string) string {
			return s.startScript(line, "cat /opt/payload; kill -9 $$").outcome()
		})
		add("reader closes", "the payload; "+c.afterReaderCloses, func(s *stage, line string) string {
			return s.closeReader(line, c.afterReaderCloses)
		})
		add("client dies", inputStaysOpen, func(s *stage, line string) string { return s.signalClient(line, syscall.SIGKILL) })
	}

	return append(scenes, scene{
		name: "rsh/background process writes last", fleet: commandStreams[1].fleet, openSSH: sshLine, want: "the payload, exit 3",
		play: func(s *stage, line string) string { // a session of exec stops reading after a second
			return s.startScript(line, "{ sleep 2; cat /opt/payload; } & exit 3").outcome()
		},
	}, scene{
		name: "rsh/client is terminated", fleet: commandStreams[1].fleet, openSSH: sshLine, want: commandEnded,
		play: func(s *stage, line string) string { return s.signalClient(line, syscall.SIGTERM) },
	})
}

func (p *process) readPayload() string {
	got, _ := io.ReadAll(io.LimitReader(p.stdout, int64(len(payload))))
	return string(got)
}

// closeReader stops reading as head does. If the command is expected to exit, it writes forever, because a route can buffer
// a lot of output.
func (s *stage) closeReader(line, want string) string {
	writer := "while cat /opt/payload; do :; done"
	if want == commandContinues {
		writer = "for i in $(seq 20); do cat /opt/payload || exit; done; exec sleep 1000"
	}

	p := s.startScript(line, "echo $$ >running; "+writer)
	got := p.readPayload()
	p.stdout.Close()
	p.stdin.Close()
	p.cmd.Wait()

	if want == commandContinues {
		s.awaitOnMachine("grep -x sleep /proc/$(cat running)/comm")
		s.onMachine("kill $(cat running)")
	} else {
		s.awaitOnMachine("! kill -0 $(cat running)")
	}
	return describe(got) + "; " + want
}

// signalClient ends the client in the middle of its input.
func (s *stage) signalClient(line string, signal syscall.Signal) (outcome string) {
	p := s.startScript(line, "echo $$ >running; cat >got; touch ended")
	io.WriteString(p.stdin, payload)
	s.awaitOnMachine("cmp got /opt/payload")
	s.check(syscall.Kill(-p.cmd.Process.Pid, signal))

	s.poll("the input to end, or the session to say why not", func() error {
		switch state := s.onMachine("kill -0 $(cat running) || { echo gone; ls ended; true; }"); {
		case state == "gone\nended\n":
			outcome = inputEnded
		case state == "gone\n":
			outcome = commandEnded
		case signal == syscall.SIGKILL && line != sshLine &&
			strings.Contains(s.must("fleet", "sessions", s.route.account.Name, "--running"), "input unfinished"):
			outcome = inputStaysOpen
			s.onMachine("pkill -g $(ps -o pgid= $(cat running))")
		default:
			return errors.New("the command still runs")
		}
		return nil
	})
	s.awaitOnMachine("! kill -0 $(cat running)")
	return outcome
}

// askSSHAgent sends its input to the forwarded ssh-agent, and prints the response.
const askSSHAgent = `import os, socket, sys
s = socket.socket(socket.AF_UNIX); s.connect(os.environ["SSH_AUTH_SOCK"]); s.sendall(sys.stdin.buffer.read())
f = s.makefile("rb"); n = f.read(4); sys.stdout.buffer.write(n + f.read(int.from_bytes(n, "big")))`

// keyComment carries the bytes of the ssh-agent's stream, because fleet filters the requests.
var keyComment = string(slices.Concat(framing, everyByte()))

// startSSHAgent gives the world an ssh-agent whose key has keyComment.
func (w *world) startSSHAgent() {
	keys := agent.NewKeyring()
	w.check(keys.Add(agent.AddedKey{PrivateKey: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)), Comment: keyComment}))

	l, err := net.Listen("unix", w.dir+"/ssh-agent")
	w.check(err)
	w.t.Cleanup(func() { l.Close() })
	w.env = append(w.env, "SSH_AUTH_SOCK="+l.Addr().String())

	go func() { // this goroutine ends with the listener, and the others with their clients
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go func() {
				defer c.Close()
				agent.ServeAgent(keys, c)
			}()
		}
	}()
}

var sshAgentScene = scene{
	name:    "ssh-agent/command lists the keys",
	fleet:   `fleet exec -A -i $M -- python3 -c "$1"`,
	openSSH: `ssh -F ssh_config -o IdentitiesOnly=yes -A $M "python3 -c '$1'"`,
	want:    "the comment, exit 0",
	play: func(s *stage, line string) string {
		const requestIdentities = "\x00\x00\x00\x01\x0b" // SSH_AGENTC_REQUEST_IDENTITIES
		p := s.start(line, askSSHAgent)
		p.send(strings.NewReader(requestIdentities))

		out, exit := p.finish()
		if strings.HasSuffix(out, keyComment) {
			return fmt.Sprint("the comment, exit ", exit)
		}
		return fmt.Sprintf("%q, exit %d", out, exit)
	},
}
