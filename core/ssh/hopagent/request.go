package hopagent

import (
	"encoding/binary"
	"errors"
	"fmt"
)

const (
	msgUserAuthRequest = 50 // SSH_MSG_USERAUTH_REQUEST
	service            = "ssh-connection"
	methodPublicKey    = "publickey"
	// methodHostBound is a variant of the "publickey" method that appends the server's host key to the request
	// (OpenSSH PROTOCOL, section 3.1).
	methodHostBound = "publickey-hostbound-v00@openssh.com"
)

// The session identifier is the hash of a key exchange. These are the lengths in bytes of the
// shortest hash (SHA-1) and of the longest (SHA-512).
const minSession, maxSession = 20, 64

// request is the data that a user signs to log in.
type request struct {
	user      string
	algorithm string // the signature algorithm, for example rsa-sha2-512
	key       string // in wire format
	hostKey   string // in wire format; "" unless the method is methodHostBound
}

var errNotLogin = errors.New("not a request for public key authentication")

// parseRequest parses the data to be signed. It returns an error if more data follows the
// request.
func parseRequest(data []byte) (r request, err error) {
	p := parser{rest: data}
	session := p.str()
	kind := p.byte()
	r.user = p.str()
	serv, method := p.str(), p.str()
	signed := p.byte()
	r.algorithm, r.key = p.str(), p.str()
	if method == methodHostBound {
		if r.hostKey = p.str(); r.hostKey == "" {
			p.short = true
		}
	}

	switch {
	case p.short || len(p.rest) > 0 || len(session) < minSession || len(session) > maxSession:
		return r, errNotLogin
	case kind != msgUserAuthRequest || signed != 1:
		return r, errNotLogin
	case serv != service:
		return r, fmt.Errorf("%w: the service is %q", errNotLogin, serv)
	case method != methodPublicKey && method != methodHostBound:
		return r, fmt.Errorf("%w: the method is %q", errNotLogin, method)
	}

	return r, nil
}

// parser reads SSH's wire format. Once the input runs out, its methods return zero values.
type parser struct {
	rest  []byte
	short bool
}

func (p *parser) take(n uint64) []byte {
	if p.short || uint64(len(p.rest)) < n {
		p.short = true
		return nil
	}
	b := p.rest[:n]
	p.rest = p.rest[n:]
	return b
}

func (p *parser) byte() byte {
	if b := p.take(1); b != nil {
		return b[0]
	}
	return 0
}

func (p *parser) uint32() uint32 {
	if b := p.take(4); b != nil {
		return binary.BigEndian.Uint32(b)
	}
	return 0
}

func (p *parser) str() string { return string(p.take(uint64(p.uint32()))) }
