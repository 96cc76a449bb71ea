package filecopy

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"
)

// checksumOf returns the XXH64 checksum that the sender adds to content, padded with zeros to hashLen. The receiver
// verifies it before it writes anything.
//
// The checksum protects against accidents only: a bug or a memory fault, or a piece that is missing, repeated
// or misplaced. It does not protect against attackers. The connection authenticates every byte, and a malicious
// sender could send a matching checksum anyway. A 64-bit checksum is enough, since it misses only one
// accidental error in 2^64. XXH64 is 10 times as fast as SHA-256 on processors with SHA instructions, and 40
// times as fast on others.
//
// Blocks that an earlier attempt left on disk are always compared by SHA-256, because no
// later check would notice if two different blocks were taken as equal.
func checksumOf(content []byte) (h [hashLen]byte) {
	binary.BigEndian.PutUint64(h[:], xxhash.Sum64(content))
	return h
}
