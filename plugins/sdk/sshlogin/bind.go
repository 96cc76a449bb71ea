package sshlogin

import (
	"bytes"
	"encoding/binary"

	"golang.org/x/crypto/ssh"
)

// BindExtension is the request that tells an ssh-agent for which server and session a connection to it signs
// (OpenSSH PROTOCOL.agent, section 1). An ssh-agent needs it to sign with a key that was added with ssh-add -h.
const BindExtension = "session-bind@openssh.com"

// Binding is the content of BindExtension. ssh.Marshal encodes it.
type Binding struct {
	HostKey    []byte
	SessionID  []byte
	Signature  []byte // of SessionID, by HostKey
	Forwarding bool
}

// Binding returns the encoded Binding for a session, or nil if no key exchange has been seen. Send it before the first
// request for keys, so that the ssh-agent lists only the keys that it may use for this server.
func (c *Conn) Binding(sessionID []byte) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.kexSniffer.signature == nil {
		return nil
	}
	return ssh.Marshal(Binding{HostKey: c.kexSniffer.hostKey, SessionID: sessionID, Signature: c.kexSniffer.signature})
}

// Message numbers of the key exchange (RFC 4253, section 12, and RFC 4419, section 5).
const (
	msgNewKeys    = 21
	msgReply      = 31
	msgGroupReply = 33
)

// maxUnparsed limits the line or packet that a keyExchangeSniffer holds, in bytes. x/crypto/ssh accepts no longer packet.
const maxUnparsed = 256 << 10

// keyExchangeSniffer finds the server's signature in the first key exchange, which is not encrypted. x/crypto/ssh verifies
// that signature, but does not reveal it. The ssh-agent verifies it too, so a wrong result can only fail a login.
type keyExchangeSniffer struct {
	hostKey, signature []byte

	unparsed       []byte
	sawVersionLine bool // the server's identification line has passed
	done           bool
}

// observe takes the next bytes from the server.
func (k *keyExchangeSniffer) observe(p []byte) {
	if k.done {
		return
	}
	k.unparsed = append(k.unparsed, p...)
	for !k.done && k.parseNext() {
	}
	if k.done || len(k.unparsed) > maxUnparsed {
		k.done = true
		k.unparsed = nil
	}
}

// parseNext consumes one line or packet. It returns false if that is not complete yet.
func (k *keyExchangeSniffer) parseNext() bool {
	if !k.sawVersionLine {
		line, rest, complete := bytes.Cut(k.unparsed, []byte("\n"))
		if complete {
			k.sawVersionLine = bytes.HasPrefix(line, []byte("SSH-"))
			k.unparsed = rest
		}
		return complete
	}

	packet, rest, complete := cutSSHString(k.unparsed) // a packet begins with its length, as a string does
	if !complete {
		return false
	}

	k.unparsed = rest
	if len(packet) < 2 || int(packet[0]) > len(packet)-2 {
		k.done = true
		return false
	}

	payload := packet[1 : len(packet)-int(packet[0])]
	switch payload[0] {
	case msgNewKeys:
		k.done = true
	case msgReply, msgGroupReply:
		k.parseReply(payload[1:])
	}

	return true
}

// parseReply reads the host key, the server's public value and the signature. The first message of a group exchange
// has the same number, but only two fields.
func (k *keyExchangeSniffer) parseReply(fields []byte) {
	hostKey, fields, _ := cutSSHString(fields)
	_, fields, _ = cutSSHString(fields)
	if signature, _, complete := cutSSHString(fields); complete {
		k.hostKey = bytes.Clone(hostKey)
		k.signature = bytes.Clone(signature)
	}
}

// cutSSHString splits off a string in SSH's wire format.
func cutSSHString(b []byte) (text, rest []byte, complete bool) {
	if len(b) < 4 || uint64(binary.BigEndian.Uint32(b)) > uint64(len(b)-4) {
		return nil, nil, false
	}
	end := 4 + int(binary.BigEndian.Uint32(b))
	return b[4:end], b[end:], true
}
