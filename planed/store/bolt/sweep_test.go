package bolt

import (
	"bytes"
	"crypto/sha256"
	"os"
	"path/filepath"
	"testing"

	"go.etcd.io/bbolt"
)

// seeks counts the reads that go backwards.
type seeks struct {
	*bytes.Reader
	last int64
	back int
}

func (s *seeks) ReadAt(b []byte, at int64) (int, error) {
	if at < s.last {
		s.back++
	}
	s.last = at
	return s.Reader.ReadAt(b, at)
}

// scattered returns a file with a tree of three levels, written in random order.
func scattered(t *testing.T, records int) []byte {
	path := filepath.Join(t.TempDir(), "db")
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{NoSync: true, PageSize: 4096})
	for i := 0; i < records && err == nil; i++ {
		err = db.Update(func(tx *bbolt.Tx) error {
			b, _ := tx.CreateBucketIfNotExists(bucketMachine)
			key := sha256.Sum256(pageKey(i))
			return b.Put(key[:], make([]byte, 700))
		})
	}
	if err != nil {
		t.Fatal(err)
	}

	db.Close()
	file, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	return file
}

func TestSweepFindsSameRecordsAndDamageWithFewSeeks(t *testing.T) {
	const records = 500
	file := scattered(t, records)
	read := func(inFileOrder bool) (found, back int, damaged bool) {
		r := &seeks{Reader: bytes.NewReader(file)}
		s := pageCheck{file: r, size: uint64(len(file)), pageSize: 4096, inFileOrder: inFileOrder, onRecord: func(string, []byte, []byte) { found++ }}
		s.run()
		return found, r.back, s.problem != ""
	}

	_, byKey, _ := read(false)
	if found, back, damaged := read(true); found != records || damaged || back > byKey/5 {
		t.Fatalf("%d records, damaged: %v, %d seeks where the order of keys needs %d", found, damaged, back, byKey)
	}

	noticed := 0
	for page := file[2*4096:]; len(page) > 0; page = page[4096:] {
		count, ok := elementCount(page, leafPage)
		if !ok || count == 0 {
			continue
		}

		for n, wrong := range map[uint64]byte{1: 0, count: 0xff} { // the first key is too low, or the last one too high
			e := page[n*headerSize:]
			first := &e[u32(e[4:])]
			right := *first
			*first = wrong
			_, _, want := read(false)
			if _, _, got := read(true); got != want {
				t.Errorf("page %d, key %d: damaged is %v, want %v", u64(page), n, got, want)
			} else if got {
				noticed++
			}
			*first = right
		}
	}

	if noticed == 0 {
		t.Error("no damage was noticed")
	}
}
