package hopagent

import (
	"crypto/ed25519"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/plugins/sdk/sshlogin"
)

func TestBindRequiresLoginToAcceptedHost(t *testing.T) { // R40
	key, err := ssh.NewPublicKey(make(ed25519.PublicKey, ed25519.PublicKeySize))
	if err != nil {
		t.Fatal(err)
	}

	for name, c := range map[string]struct {
		accepted ssh.PublicKey
		binding  sshlogin.Binding
	}{
		"valid":            {key, sshlogin.Binding{HostKey: key.Marshal()}},
		"not accepted yet": {nil, sshlogin.Binding{HostKey: key.Marshal()}},
		"other host":       {key, sshlogin.Binding{HostKey: []byte("other")}},
		"forwarding":       {key, sshlogin.Binding{HostKey: key.Marshal(), Forwarding: true}},
	} {
		bound := false
		s := &Server{hop: Hop{AcceptedHostKey: func() ssh.PublicKey { return c.accepted }, OnSessionBind: func([]byte) { bound = true }}}
		if err := s.handleSessionBind(ssh.Marshal(c.binding)); bound != (name == "valid") {
			t.Errorf("%s: got bound %t, error %v", name, bound, err)
		}
	}
}
