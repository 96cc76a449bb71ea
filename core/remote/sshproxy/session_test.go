package sshproxy

import (
	"io"
	"slices"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/wire/frame"
)

// recordingChannel records how a session ends.
type recordingChannel struct {
	ssh.Channel
	sent []string
}

func (*recordingChannel) Stderr() io.ReadWriter { return nil }

func (c *recordingChannel) CloseWrite() error {
	c.sent = append(c.sent, "EOF")
	return nil
}

func (c *recordingChannel) SendRequest(name string, _ bool, _ []byte) (bool, error) {
	c.sent = append(c.sent, name)
	return true, nil
}

func TestExitStatusPrecedesEndOfOutput(t *testing.T) {
	for request, exit := range map[string]frame.ExitStatus{"exit-status": {Code: 3}, "exit-signal": {Signal: "TERM"}} {
		channel := new(recordingChannel)
		newSession(channel).finish(&exit)
		if want := []string{request, "EOF"}; !slices.Equal(channel.sent, want) {
			t.Errorf("got %q, want %q", channel.sent, want)
		}
	}
}

func TestOnlyHarmlessVariablesReachSession(t *testing.T) {
	s := newSession(new(recordingChannel))
	for name, want := range map[string]bool{"LANG": true, "LC_ALL": true, "GIT_PROTOCOL": true, "PATH": false, "AWS_SECRET_ACCESS_KEY": false} {
		accepted := s.handle(&ssh.Request{Type: "env", Payload: ssh.Marshal(struct{ Name, Value string }{name, "x"})})
		if accepted != want || (s.request.Env[name] == "x") != want {
			t.Errorf("%s: got %t and %q", name, accepted, s.request.Env)
		}
	}
}

func FuzzStartedSessionKeepsItsRequest(f *testing.F) {
	for _, kind := range []string{"exec", "shell", "subsystem", "pty-req", "env", "signal", "window-change", "eow@openssh.com", "break"} {
		f.Add(kind, ssh.Marshal(struct{ Text string }{"sftp"}))
		f.Add(kind, make([]byte, 16))
	}
	f.Fuzz(func(t *testing.T, kind string, payload []byte) {
		s := newSession(new(recordingChannel))
		s.handle(&ssh.Request{Type: "exec", Payload: ssh.Marshal(struct{ Text string }{"first"})})
		for range 20 { // more than any queue holds
			s.handle(&ssh.Request{Type: kind, Payload: payload})
		}
		if r := s.request; r.Argv[len(r.Argv)-1] != "first" || r.LoginShell || r.PTY != nil {
			t.Errorf("got %+v", r)
		}
	})
}

func FuzzTCPForwardNeverReachesSocket(f *testing.F) {
	for _, host := range []string{"localhost", "db", "::1", "/run/docker.sock", "~/s"} {
		f.Add(ssh.Marshal(tcpAddress{host, 80}))
	}
	f.Fuzz(func(t *testing.T, payload []byte) {
		if target := forwardTarget("direct-tcpip", payload); strings.Contains(target, "/") {
			t.Errorf("got %q", target)
		}
	})
}

func FuzzModesHaveDefinedOpcodes(f *testing.F) {
	f.Add([]byte{3, 0, 0, 0, 8, 53, 0, 0, 0, 1, 0, 4, 0, 0, 0, 1})
	f.Add([]byte{3, 0, 0, 0, 8, 200, 0, 0, 0, 1, 3})
	f.Fuzz(func(t *testing.T, encoded []byte) {
		for opcode := range parseModes(encoded) {
			if opcode == 0 || opcode >= 160 {
				t.Errorf("got the opcode %d", opcode)
			}
		}
	})
}
