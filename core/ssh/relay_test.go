package ssh

import (
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"net"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/wire"
)

func TestDepotCannotAnswerInPlaceOfMachine(t *testing.T) { // R50
	newKey := func() ssh.Signer {
		_, key, _ := ed25519.GenerateKey(nil)
		signer, _ := ssh.NewSignerFromKey(key)
		return signer
	}

	machine, authority, impostor := newKey(), newKey(), newKey()
	recorded := strings.TrimSpace(string(ssh.MarshalAuthorizedKey(machine.PublicKey())))
	for _, c := range []struct {
		name, recorded string
		key, by        ssh.Signer
		accepted       bool
	}{
		{"recorded key", recorded, machine, authority, true},
		{"no key is recorded", "", machine, authority, true},
		{"other authority", "", impostor, impostor, false},
		{"other key", recorded, impostor, authority, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			cert := &ssh.Certificate{
				Key:             c.key.PublicKey(),
				CertType:        ssh.HostCert,
				ValidPrincipals: []string{wire.RelaySubcommand},
				ValidBefore:     ssh.CertTimeInfinity,
			}

			signed := cert.SignCert(rand.Reader, c.by)
			hostKey, certified := ssh.NewCertSigner(cert, c.key)
			listener, err := net.Listen("tcp", "127.0.0.1:0")
			if err := errors.Join(signed, certified, err); err != nil {
				t.Fatal(err)
			}
			defer listener.Close()

			loggedIn := make(chan bool)
			go func() {
				config := &ssh.ServerConfig{NoClientAuth: true}
				config.AddHostKey(hostKey)
				stream, err := listener.Accept()
				if err == nil {
					_, _, _, err = ssh.NewServerConn(stream, config)
				}
				loggedIn <- err == nil
			}()

			stream, err := net.Dial("tcp", listener.Addr().String())
			if err != nil {
				t.Fatal(err)
			}

			pass := &wire.RelayClientPass{MachineName: "kiosk", LoginKeySeed: make([]byte, ed25519.SeedSize), HostKey: c.recorded}
			conn, err := logInAtRelay(t.Context(), stream, pass, authority.PublicKey())
			if err == nil {
				defer conn.Close()
			}
			if <-loggedIn != c.accepted || (err == nil) != c.accepted {
				t.Errorf("got %v", err)
			}
		})
	}
}
