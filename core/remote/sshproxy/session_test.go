package sshproxy

import (
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"
)

func TestOnlyHarmlessVariablesReachSession(t *testing.T) {
	s := newSession(nil)
	for name, want := range map[string]bool{"LANG": true, "LC_ALL": true, "GIT_PROTOCOL": true, "PATH": false, "AWS_SECRET_ACCESS_KEY": false} {
		accepted := s.handle(&ssh.Request{Type: "env", Payload: ssh.Marshal(struct{ Name, Value string }{name, "x"})})
		if accepted != want || (s.request.Env[name] == "x") != want {
			t.Errorf("%s: got %t and %q", name, accepted, s.request.Env)
		}
	}
}

func FuzzStartedSessionKeepsItsRequest(f *testing.F) {
	for _, kind := range []string{"exec", "shell", "subsystem", "pty-req", "env", "signal", "window-change"} {
		f.Add(kind, ssh.Marshal(struct{ Text string }{"sftp"}))
		f.Add(kind, make([]byte, 16))
	}
	f.Fuzz(func(t *testing.T, kind string, payload []byte) {
		s := newSession(nil)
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
