package wire

import (
	"encoding/binary"
	"errors"
	"io"
)

// maxSSHAgentMessage is the largest message that OpenSSH's ssh-agent accepts, in bytes.
const maxSSHAgentMessage = 256 << 10

// SSHAgentFailure is the message with which an ssh-agent refuses a request.
const SSHAgentFailure = "\x00\x00\x00\x01\x05"

// ReadSSHAgentMessage reads one ssh-agent message (see OpenSSH's PROTOCOL.agent). The result has four bytes
// for the length, one for the type, and then the content.
func ReadSSHAgentMessage(r io.Reader) ([]byte, error) {
	m := make([]byte, 4)
	if _, err := io.ReadFull(r, m); err != nil {
		return nil, err
	}
	n := binary.BigEndian.Uint32(m)
	if n == 0 || n > maxSSHAgentMessage {
		return nil, errors.New("malformed ssh-agent message")
	}
	m = append(m, make([]byte, n)...)
	_, err := io.ReadFull(r, m[4:])
	return m, err
}
