package orderspec

import (
	"crypto/pbkdf2"
	"crypto/sha256"
)

// digestRounds is the PBKDF2 iteration count. It slows down guessing a short password from its digest, and adds some
// milliseconds to a submission.
const digestRounds = 100_000

// SlowDigest returns a salted PBKDF2 digest of a value that may be secret, or nil if the value is empty.
func SlowDigest(salt, value []byte) []byte {
	if len(value) == 0 {
		return nil
	}
	sum := sha256.Sum256(value) // HMAC pads a short key with zero bytes, so two different values could be the same key
	key, err := pbkdf2.Key(sha256.New, string(sum[:]), salt, digestRounds, sha256.Size)
	if err != nil {
		panic(err) // cannot happen: the lengths are valid
	}
	return key
}
