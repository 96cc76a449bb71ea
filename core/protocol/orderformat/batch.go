package orderformat

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
)

// A person signs a whole batch once. The signature is over the root of a hash tree whose leaves are the texts for the
// machines. Each machine gets its own text and the hashes that lead from that text to the root.
//
// Invariants:
//
//   - A machine accepts only a text that was a leaf when the person signed. Leaves and inner nodes are hashed with
//     different prefixes, as in RFC 6962, section 2.1, so a node cannot pass for a text.
//   - A proof says nothing about the other machines. Every leaf has a random salt, so its hash cannot be guessed. Every
//     proof has the same length, and a node without a sibling gets a random one, so the size of the batch does not
//     show. The two children of a node are hashed in sorted order, so a proof has no position.

const (
	treeDepth = 18
	// MaxBatch is the number of texts that one signature can cover.
	MaxBatch = 1 << treeDepth
)

type hash = [sha256.Size]byte

// BatchTree is a list of texts that are signed together.
type BatchTree struct {
	orderTexts [][]byte
	salts      []hash
	levels     [treeDepth][]hash // levels[0] has the leaves; each level has an even length
	root       hash
}

// NewBatchTree builds the tree for at least one and at most MaxBatch texts.
func NewBatchTree(texts [][]byte) (*BatchTree, error) {
	if len(texts) == 0 || len(texts) > MaxBatch {
		return nil, fmt.Errorf("a batch must have 1 to %d machines, not %d", MaxBatch, len(texts))
	}

	b := &BatchTree{orderTexts: texts}
	var level []hash
	for _, text := range texts {
		salt := randomHash()
		b.salts = append(b.salts, salt)
		level = append(level, leafHash(salt, text))
	}

	for depth := range treeDepth {
		if len(level)%2 == 1 {
			level = append(level, randomHash())
		}
		b.levels[depth] = level
		var above []hash
		for pair := range slices.Chunk(level, 2) {
			above = append(above, nodeHash(pair[0], pair[1]))
		}
		level = above
	}

	b.root = level[0]
	return b, nil
}

// MessageToSign returns the text that the person signs, in the namespace wire.NamespaceBatch.
func (b *BatchTree) MessageToSign() []byte { return rootMessage(b.root) }

// LeafWithProof returns text i together with its proof. It is encrypted in place of a text that has a signature of its own.
func (b *BatchTree) LeafWithProof(i int) []byte {
	out := hex.AppendEncode([]byte(leafPrefix), b.salts[i][:])
	for depth, level := range b.levels {
		sibling := level[i>>depth^1]
		out = hex.AppendEncode(append(out, ' '), sibling[:])
	}
	return append(append(out, '\n'), b.orderTexts[i]...)
}

// leafPrefix begins the first line of an encoded leaf. The salt and the hashes follow in hexadecimal, separated by spaces.
const leafPrefix = "fleet-batch-member/v1 "

// IsLeaf reports whether a decrypted text is a leaf of a batch's tree. Otherwise the signature is for the text alone.
func IsLeaf(opened []byte) bool { return bytes.HasPrefix(opened, []byte(leafPrefix)) }

var errLeaf = errors.New("the proof that the order belongs to its batch is damaged")

// ParseLeaf returns the text in a leaf of a batch's tree, and the message that must have a valid signature for that text
// to count as signed.
func ParseLeaf(leaf []byte) (text, message []byte, err error) {
	line, text, found := bytes.Cut(leaf, []byte("\n"))
	proof, isLeaf := bytes.CutPrefix(line, []byte(leafPrefix))
	words := bytes.SplitN(proof, []byte(" "), 1+treeDepth)
	if !found || !isLeaf || len(words) != 1+treeDepth {
		return nil, nil, errLeaf
	}

	hashes := make([]hash, len(words))
	for i, word := range words {
		if len(word) != hex.EncodedLen(sha256.Size) {
			return nil, nil, errLeaf
		}
		if _, err := hex.Decode(hashes[i][:], word); err != nil {
			return nil, nil, errLeaf
		}
	}

	node := leafHash(hashes[0], text)
	for _, sibling := range hashes[1:] {
		node = nodeHash(node, sibling)
	}

	return text, rootMessage(node), nil
}

func rootMessage(root hash) []byte { return fmt.Appendf(nil, "fleet-batch-root/v1 %x\n", root) }

func leafHash(salt hash, text []byte) hash {
	return sha256.Sum256(slices.Concat([]byte{0}, salt[:], text))
}

func nodeHash(a, b hash) hash {
	if bytes.Compare(a[:], b[:]) > 0 {
		a, b = b, a
	}
	return sha256.Sum256(slices.Concat([]byte{1}, a[:], b[:]))
}

func randomHash() (h hash) {
	rand.Read(h[:]) // never fails: crypto/rand ends the program instead
	return h
}
