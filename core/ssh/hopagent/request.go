package hopagent

import (
	"encoding/binary"
	"errors"
	"fmt"
)

const (
	msgUserAuthRequest = 50 // SSH_MSG_USERAUTH_REQUEST
	serviceConnection  = "ssh-connection"
	methodPublicKey    = "publickey"
	// methodHostBound is a variant of the "publickey" method that appends the server's host key to the request
	// (OpenSSH PROTOCOL, section 3.1).
	methodHostBound = "publickey-hostbound-v00@openssh.com"
)

// The session identifier is the hash of a key exchange. These are the lengths in bytes of the
// shortest hash (SHA-1) and of the longest (SHA-512).
const minSessionIDLen, maxSessionIDLen = 20, 64

// loginRequest is the data that a user signs to log in.
type loginRequest struct {
	user        string
	algorithm   string // the signature algorithm, for example rsa-sha2-512
	userKeyBlob string // in wire format
	hostKeyBlob string // in wire format; "" unless the method is methodHostBound
}

var errNotLogin = errors.New("not a request for public key authentication")

// parseLoginRequest parses the data to be signed. It returns an error if more data follows the
// request.
func parseLoginRequest(data []byte) (r loginRequest, err error) {
	p := parser{rest: data}
	session := p.readString()
	kind := p.byte()
	r.user = p.readString()
	serv, method := p.readString(), p.readString()
	signed := p.byte()
	r.algorithm, r.userKeyBlob = p.readString(), p.readString()
	if method == methodHostBound {
		if r.hostKeyBlob = p.readString(); r.hostKeyBlob == "" {
			p.truncated = true
		}
	}

	switch {
	case p.truncated || len(p.rest) > 0 || len(session) < minSessionIDLen || len(session) > maxSessionIDLen:
		return r, errNotLogin
	case kind != msgUserAuthRequest || signed != 1:
		return r, errNotLogin
	case serv != serviceConnection:
		return r, fmt.Errorf("%w: the service is %q", errNotLogin, serv)
	case method != methodPublicKey && method != methodHostBound:
		return r, fmt.Errorf("%w: the method is %q", errNotLogin, method)
	}

	return r, nil
}

// parser reads SSH's wire format. Once the input runs out, its methods return zero values.
type parser struct {
	rest      []byte
	truncated bool
}

func (p *parser) readBytes(n uint64) []byte {
	if p.truncated || uint64(len(p.rest)) < n {
		p.truncated = true
		return nil
	}
	b := p.rest[:n]
	p.rest = p.rest[n:]
	return b
}

func (p *parser) byte() byte {
	if b := p.readBytes(1); b != nil {
		return b[0]
	}
	return 0
}

func (p *parser) uint32() uint32 {
	if b := p.readBytes(4); b != nil {
		return binary.BigEndian.Uint32(b)
	}
	return 0
}

func (p *parser) readString() string { return string(p.readBytes(uint64(p.uint32()))) }
