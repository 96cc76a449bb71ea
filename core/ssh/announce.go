package ssh

import (
	"encoding/binary"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/ssh/hostkey"
)

// hostKeysRequestName is the name of the request in which a server lists its host keys
// (OpenSSH PROTOCOL, section 2.5).
const hostKeysRequestName = "hostkeys-00@openssh.com"

// maxAnnouncedKeys is the maximum number of keys that fleet reads from such a request.
const maxAnnouncedKeys = 64

// logAnnouncedKeys forwards the server's global requests. If the server announces additional host keys, they are
// shown under -v. They are not pinned, because only a person can confirm a key (R2).
func (c *Conn) logAnnouncedKeys(in <-chan *ssh.Request) <-chan *ssh.Request {
	out := make(chan *ssh.Request)
	go func() { // this goroutine ends with the connection, because x/crypto/ssh then closes the channel
		defer close(out)
		for r := range in {
			if r.Type == hostKeysRequestName {
				for _, k := range parseAnnouncedKeys(r.Payload) {
					if string(k.Marshal()) != string(hostkey.UnwrapCertificate(c.HostKey).Marshal()) {
						c.notef("%s announces an additional host key: %s; it is not pinned", c.HostKeyID, hostkey.Describe(k))
					}
				}
			}
			out <- r
		}
	}()

	return out
}

// parseAnnouncedKeys returns the host keys in a server's request. It skips keys of unknown types,
// and stops at the first incomplete entry.
func parseAnnouncedKeys(payload []byte) (keys []ssh.PublicKey) {
	for range maxAnnouncedKeys {
		if len(payload) < 4 {
			return keys
		}

		n := binary.BigEndian.Uint32(payload)
		payload = payload[4:]
		if uint64(n) > uint64(len(payload)) {
			return keys
		}

		if k, err := ssh.ParsePublicKey(payload[:n]); err == nil {
			keys = append(keys, k)
		}
		payload = payload[n:]
	}

	return keys
}
