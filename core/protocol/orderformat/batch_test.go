package orderformat

import (
	"bytes"
	"fmt"
	"testing"
)

func batchOf(t testing.TB, n int) *BatchTree {
	t.Helper()
	texts := make([][]byte, n)
	for i := range texts {
		texts[i] = fmt.Appendf(nil, "order %04d\n", i)
	}
	b, err := NewBatchTree(texts)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestEveryLeafLeadsToTheSignedMessage(t *testing.T) {
	for _, n := range []int{1, 2, 3, 7, 64, 65} {
		b := batchOf(t, n)
		for i := range n {
			text, message, err := ParseLeaf(b.LeafWithProof(i))
			if err != nil || !bytes.Equal(text, b.orderTexts[i]) || !bytes.Equal(message, b.MessageToSign()) {
				t.Fatalf("member %d of %d: %q, %q, %v", i, n, text, message, err)
			}
		}
	}
}

func TestChangedLeafLeadsToAnotherMessage(t *testing.T) {
	b := batchOf(t, 5)
	leaf := b.LeafWithProof(2)
	for i := range leaf {
		changed := bytes.Clone(leaf)
		changed[i] ^= 1
		if _, message, err := ParseLeaf(changed); err == nil && bytes.Equal(message, b.MessageToSign()) {
			t.Fatalf("a change of byte %d is not noticed", i)
		}
	}
}

func TestLeafDoesNotShowSizeOfBatch(t *testing.T) {
	if one, many := batchOf(t, 1).LeafWithProof(0), batchOf(t, 1000).LeafWithProof(999); len(one) != len(many) {
		t.Errorf("%d bytes in a batch of one, %d bytes in a batch of 1000", len(one), len(many))
	}
	if bytes.Equal(batchOf(t, 2).MessageToSign(), batchOf(t, 2).MessageToSign()) {
		t.Error("the same texts give the same root, so a machine could test a guess about the others")
	}
}

func TestEmptyBatchIsRefused(t *testing.T) {
	if _, err := NewBatchTree(nil); err == nil {
		t.Error("no error")
	}
}

func FuzzParseLeaf(f *testing.F) {
	b := batchOf(f, 3)
	f.Add(b.LeafWithProof(1))
	f.Add([]byte(leafPrefix + "\n"))
	f.Fuzz(func(t *testing.T, leaf []byte) {
		text, message, err := ParseLeaf(leaf)
		if err == nil && bytes.Equal(message, b.MessageToSign()) && !bytes.HasPrefix(text, []byte("order 000")) {
			t.Errorf("%q passes for a member", text)
		}
	})
}
