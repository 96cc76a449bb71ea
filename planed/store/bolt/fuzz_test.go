package bolt

import (
	"testing"

	"fleet.example/fleet/planed/store/kvstore"
)

// FuzzRecords checks that arbitrary bytes either fail to decode, or yield a record that can be encoded and decoded
// again.
func FuzzRecords(f *testing.F) {
	f.Add([]byte(`{"index":1,"owner":"dana","credential":{"generation":2},"told":{"body":"AAAA"}}`))
	f.Add([]byte(`{"credential":{"superseded":["00","00","00","00"]}}`))
	f.Add([]byte(`{"seq":1,"prev":"zz"}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		if r, index, err := kvstore.DecodeMachine("m_aaaaaaaaaaaaaaaaaaaaaaaaaa", b); err == nil {
			if _, _, err := kvstore.DecodeMachine(r.ID, kvstore.EncodeMachine(r, index)); err != nil {
				t.Errorf("a record that was read cannot be written: %v", err)
			}
		}
		kvstore.DecodeAuditEntry(b)
	})
}
