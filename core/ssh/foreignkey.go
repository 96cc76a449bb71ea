package ssh

import (
	"bytes"
	"encoding/base64"
	"encoding/pem"
	"strings"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/agent"
)

// ParseUnsupportedKey returns the public key of an OpenSSH key file, private or public, whose key type fleet does not implement,
// such as ML-DSA. It returns nil for any other file. The result cannot verify signatures, but it identifies the key in an
// ssh-agent.
func ParseUnsupportedKey(text []byte) ssh.PublicKey {
	var blob []byte
	if block, _ := pem.Decode(text); block != nil {
		var header struct { // see PROTOCOL.key of OpenSSH; this part is never encrypted
			Cipher, KDF, KDFOptions string
			Keys                    uint32
			Public                  []byte
			Private                 []byte `ssh:"rest"`
		}
		if body, ok := bytes.CutPrefix(block.Bytes, []byte("openssh-key-v1\x00")); ok && ssh.Unmarshal(body, &header) == nil {
			blob = header.Public
		}
	} else if words := strings.Fields(string(text)); len(words) > 1 {
		blob, _ = base64.StdEncoding.DecodeString(words[1])
	}

	var key struct {
		Type string
		Rest []byte `ssh:"rest"`
	}
	_, err := ssh.ParsePublicKey(blob)
	if err == nil || !strings.Contains(err.Error(), "unknown key algorithm") || ssh.Unmarshal(blob, &key) != nil {
		return nil
	}
	return &agent.Key{Format: key.Type, Blob: blob}
}
