package audit

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/textfile"
)

// maxLineBytes is the maximum line length in an exported audit log, in bytes.
const maxLineBytes = 1 << 20

// ReadCopy reads a copy of the audit log: one JSON entry per line, as written by the sink, "planed audit
// export" and "fleet audit --jsonl". It calls f for every entry. Errors contain the line number.
func ReadCopy(r io.Reader, f func(wire.AuditEntry) error) error {
	lines := bufio.NewScanner(textfile.NewReader(r))
	lines.Buffer(nil, maxLineBytes)
	for n := 1; lines.Scan(); n++ {
		line := bytes.TrimSpace(lines.Bytes())
		if len(line) == 0 {
			continue
		}

		var e wire.AuditEntry
		if err := json.Unmarshal(line, &e); err != nil || e.Seq == 0 {
			isLast := !lines.Scan()
			if lines.Err() != nil {
				return lines.Err()
			}
			if n > 1 && isLast {
				return fmt.Errorf(
					"line %d is not an audit entry; it is the last line, so a crash may have truncated it: delete it and redo the change that it recorded", n)
			}
			return fmt.Errorf("line %d is not an audit entry", n)
		}

		if err := f(e); err != nil {
			return fmt.Errorf("line %d: %w", n, err)
		}
	}

	return lines.Err()
}

// VerifiedRange is the range of audit entries that VerifyCopy has verified.
type VerifiedRange struct {
	FirstSeq uint64         // number of the first entry; 0 if there is none
	Last     wire.AuditHead // the last entry; its Seq is 0 if there is none
}

// errStopReading is returned by a callback to stop ReadCopy early.
var errStopReading = errors.New("enough")

// VerifyCopy verifies the hash chain in a copy of the audit log. It stops at the first entry for which
// "want" returns false.
func VerifyCopy(r io.Reader, want func(wire.AuditEntry) bool) (c VerifiedRange, err error) {
	head := Genesis
	err = ReadCopy(r, func(e wire.AuditEntry) error {
		if !want(e) {
			return errStopReading
		}
		if c.FirstSeq == 0 {
			if c.FirstSeq = e.Seq; e.Seq > 1 { // the log was pruned before it was copied, so start the chain at this entry's PrevHash
				head = wire.AuditHead{Seq: e.Seq - 1, Hash: e.PrevHash}
			}
		}
		head, err = VerifyNext(head, e)
		c.Last = head
		return err
	})
	if errors.Is(err, errStopReading) {
		err = nil
	}

	return c, err
}
