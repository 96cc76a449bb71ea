package relay

import (
	"runtime"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"
	"golang.org/x/sys/cpu"
)

// ciphers returns the ciphers to offer on this machine. Package cpu does not detect the features of a Mac, but every Mac has AES.
func ciphers() []string {
	return ciphersFor(runtime.GOOS == "darwin" || cpu.X86.HasAES || cpu.ARM64.HasAES)
}

// ciphersFor returns only ChaCha20 for a processor without AES instructions, such as that of a Raspberry Pi 4. Listing it first
// would not help: the client's order decides (RFC 4253, section 7.1), and all clients put AES first.
func ciphersFor(hasAES bool) []string {
	all := ssh.SupportedAlgorithms().Ciphers
	if !hasAES && slices.Contains(all, ssh.CipherChaCha20Poly1305) { // FIPS mode has no ChaCha20
		return []string{ssh.CipherChaCha20Poly1305}
	}
	return slices.DeleteFunc(all, func(name string) bool { return strings.HasSuffix(name, "-ctr") }) // see socket.JoinSSHPackets
}
