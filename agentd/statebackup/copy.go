package statebackup

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math/bits"
	"os"
	"path/filepath"
	"syscall"

	"fleet.example/fleet/core/system/durable"
)

// Suffix ends the name of each copy.
const Suffix = ".copy"

// maxFile limits an original, in bytes.
const maxFile = 1 << 20

// fileState is one state of a file. A copy holds it as a line of JSON, after a line with the digest of that line.
type fileState struct {
	Content         []byte `json:"content"`
	Inode           uint64 `json:"inode"`
	BornUnixNano    int64  `json:"born"`      // tells apart two files that got the same inode number
	ChangedUnixNano int64  `json:"changed"`   // in nanoseconds since 1970
	WitnessesDigest string `json:"witnesses"` // the digest of their contents
}

func digest(b []byte) string {
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:])
}

func (s *fileState) encode() []byte {
	line, _ := json.Marshal(s) // cannot fail for these types
	return fmt.Appendf(nil, "%s\n%s", digest(line), line)
}

// decode returns nil for a damaged copy.
func decode(b []byte) *fileState {
	sum, line, _ := bytes.Cut(b, []byte("\n"))
	v := new(fileState)
	if string(sum) != digest(line) || json.Unmarshal(line, v) != nil {
		return nil
	}
	return v
}

// readCopy returns nil if the file has no usable copy.
func readCopy(file string) *fileState {
	b, err := durable.ReadPrivate(file+Suffix, 2*maxFile)
	if err != nil {
		return nil
	}
	return decode(b)
}

// readOriginal returns nil if the file is missing.
func readOriginal(file string) (*fileState, error) {
	info, err := os.Stat(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	v := &fileState{BornUnixNano: birthTime(file), ChangedUnixNano: info.ModTime().UnixNano()}
	v.Content, err = durable.ReadPrivate(file, maxFile)
	if errors.Is(err, syscall.EIO) || errors.Is(err, syscall.EBADMSG) { // a bad block, or the file system's own checksum
		v.Content, err = nil, nil
	}
	if err != nil {
		return nil, err
	}

	if after, err := os.Stat(file); err != nil || !os.SameFile(info, after) {
		return nil, fmt.Errorf("%s was replaced while it was being read", file)
	}
	if sys, ok := info.Sys().(*syscall.Stat_t); ok {
		v.Inode = sys.Ino
	}

	return v, nil
}

func digestOfFiles(data string, names []string) (string, error) {
	var sums []byte
	for _, name := range names {
		b, err := durable.ReadPrivate(filepath.Join(data, name), maxFile)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return "", err
		}
		sums = append(sums, digest(b)...)
	}
	return digest(sums), nil
}

func (s *fileState) sameInodeOrMtime(o *fileState) bool {
	sameInode := s.Inode == o.Inode && s.BornUnixNano == o.BornUnixNano
	return sameInode || s.ChangedUnixNano == o.ChangedUnixNano
}

// isBitFlipOf reports whether s is the same file as `good`, and differs from it in exactly one bit.
func (s *fileState) isBitFlipOf(good *fileState) bool {
	if !s.sameInodeOrMtime(good) || len(s.Content) != len(good.Content) {
		return false
	}
	flipped := 0
	for i, b := range s.Content {
		flipped += bits.OnesCount8(b ^ good.Content[i])
	}
	return flipped == 1
}

// isTruncationOf reports whether s is the same file as `good`, and lacks more of its end than white space.
func (s *fileState) isTruncationOf(good *fileState) bool {
	rest, begins := bytes.CutPrefix(good.Content, s.Content)
	return s.sameInodeOrMtime(good) && begins && len(bytes.TrimSpace(rest)) > 0
}
