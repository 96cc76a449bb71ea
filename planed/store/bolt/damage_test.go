package bolt

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/store"
)

// sample returns the file of a store that has machines and an audit log of several pages. "last" is the sequence
// number of the last audit entry.
func sample(t testing.TB) (file []byte, last uint64) {
	path := old(t, "format-2.db")
	s, err := Open(path, Options{Offline: true})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()

	var b bytes.Buffer
	err = s.submitWithTimeout(t.Context(), func(x *tx) error {
		return x.AppendAudit(slices.Repeat([]audit.Event{{At: time.Unix(1e9, 0), Actor: "local:test", Action: "test"}}, 40)...)
	})

	head, headErr := s.AuditHead(t.Context())
	if err := errors.Join(err, headErr, s.Backup(t.Context(), &b)); err != nil {
		t.Fatal(err)
	}

	return b.Bytes(), head.Seq
}

// tryFile checks that opening a file as a store does not crash. If Open refuses the file as damaged, tryFile salvages
// the audit log, checks the salvaged entries, and returns the result of SalvageAuditLog. Otherwise it returns nil.
func tryFile(t *testing.T, file []byte) *store.SalvageableAudit {
	path := filepath.Join(t.TempDir(), "plane.db")
	if err := os.WriteFile(path, file, 0o600); err != nil {
		t.Fatal(err)
	}

	s, err := Open(path, Options{})
	if err == nil {
		s.Verify(t.Context())
		s.Close()
	}
	if !errors.As(err, new(*store.DamagedError)) {
		return nil
	}

	var log bytes.Buffer
	r, err := SalvageAuditLog(path, &log)
	copied, copyErr := audit.VerifyCopy(&log, func(wire.AuditEntry) bool { return true })
	if err != nil || copyErr != nil || copied.FirstSeq != r.FirstEntry || copied.Last.Seq != r.LastEntry {
		t.Fatalf("SalvageAuditLog: got %+v, copied %v, error %v, error %v; want no error, copied.FirstSeq = %v and copied.Last.Seq = %v",
			r, copied, err, copyErr, r.FirstEntry, r.LastEntry)
	}

	return &r
}

func TestDamageOfEachPage(t *testing.T) {
	whole, last := sample(t)
	const size = 4096       // the page size of the sample
	saved := map[bool]int{} // number of salvaged logs, by the value of SalvageableAudit.MayBeTruncated
	for at := 0; at < len(whole); at += size {
		if tryFile(t, whole[:at]) == nil {
			t.Errorf("the first %d bytes count as a store", at)
		}

		for _, from := range []int{0, headerSize} {
			file := bytes.Clone(whole)
			copy(file[at+from:], bytes.Repeat([]byte{0x7f}, size-from))
			if r := tryFile(t, file); r != nil && r.FirstEntry > 0 {
				if saved[r.MayBeTruncated]++; r.MayBeTruncated != (r.LastEntry < last) {
					t.Errorf("damage at %d: %+v, and the log ends at %d", at, r, last)
				}
			}
		}

		if u16(whole[at+8:]) == branchPage { // make the page its own child
			file := bytes.Clone(whole)
			copy(file[at+headerSize+8:], file[at:at+8])
			tryFile(t, file)
		}
	}

	if saved[true] == 0 || saved[false] == 0 {
		t.Errorf("want salvaged logs with and without their end, got %v", saved)
	}
}

func FuzzDamagedFile(f *testing.F) {
	whole, _ := sample(f)
	for at := 10; at < len(whole); at += 4096 {
		f.Add(uint(at), []byte{0xff, 0xff})
	}
	f.Fuzz(func(t *testing.T, at uint, damage []byte) {
		file := bytes.Clone(whole)
		copy(file[at%uint(len(file)):], damage)
		tryFile(t, file)
	})
}
