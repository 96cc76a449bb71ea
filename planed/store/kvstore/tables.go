package kvstore

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
)

// Table is the name of a set of records. The names and the records are part of the storage format.
type Table string

// The tables, with their keys and values.
const (
	Installations Table = "installation" // digest → machine ID
	Persons       Table = "person"       // name → personRecord
	Keys          Table = "key"          // fingerprint → keyRecord
	RemovedKeys   Table = "removed_key"  // fingerprint → removedKeyRecord
	Sessions      Table = "session"      // digest → sessionRecord
	Invitations   Table = "invitation"   // digest → invitationRecord
	Tokens        Table = "token"        // digest → tokenRecord
	Approvals     Table = "enrolled"     // digest of the poll secret → approvalRecord
	Guesses       Table = "guess"        // person → wrongCodeRecord
	Rotations     Table = "rotation"     // kind of material → rotationRecord
	Logs          Table = "log"          // machine ID → logUploadRecord
	LogTexts      Table = "log_text"     // machine ID → packed log; the counter is the total size in bytes

	// Every planed knows these four records of an order.
	Orders       Table = "order"        // number → order.Order; the counter is the highest number
	OrderIDs     Table = "order_id"     // machine ID and order ID → number
	OpenOrders   Table = "open_order"   // machine ID and number → order.QueueEntry, until the order has ended
	SealedOrders Table = "sealed_order" // number → encrypted text, until the order has ended

	// A planed without batches neither reads nor changes the remaining tables.
	OrderExtras  Table = "order_terms"   // number → order.Extra
	HiddenOrders Table = "guarded_order" // number → encrypted text of an order that needs batches, in place of SealedOrders
	OrderStops   Table = "order_stop"    // machine ID and number → encrypted stop, until the machine has it
	Recalls      Table = "order_recall"  // machine ID and number → order ID, until the machine has said whether the order ran
	FastPolls    Table = "order_soon"    // machine ID, with interactiveSuffix or without → until when it may ask for orders often, in Unix milliseconds
	Batches      Table = "batch"         // number → order.Batch
	BatchIDs     Table = "batch_id"      // ID, "/" and submitter → number
	BatchOrders  Table = "batch_order"   // number of the batch and machine ID → number of the current order
	KeyOrigins   Table = "key_origin"    // fingerprint → keyOriginRecord

	// A planed without releases neither reads nor changes these.
	BatchAbouts   Table = "batch_about"   // number of the batch → wire.BatchAbout
	Releases      Table = "release"       // name → order.Release
	ReleaseOrders Table = "release_order" // machine and version that it has not installed (see releaseOrderKey) → number of its latest order

	// A planed without join tokens neither reads nor changes these.
	JoinTokens   Table = "join_token"  // digest → joinTokenRecord
	Replacements Table = "replacement" // kind of material → when its present value took over

	// A planed without limited persons neither reads nor changes this.
	KeyLimits Table = "key_limit" // fingerprint → keyLimitRecord

	// A planed without events neither reads nor changes this.
	Histories Table = "history" // machine ID, or planeHistoryKey → history.Log; deletedHistoryPrefix and machine ID → history.Deleted

	// A planed before 0.1.0-2398 neither reads nor changes this.
	VersionHealth Table = "version_health" // see versionHealthPrefix, and machine ID → machine ID

	// A planed that does not retire names neither reads nor changes this.
	RetiredNames Table = "retired_name" // name → ID of the last machine that lost it, by a rename or a deletion

	// A planed that does not notice rollbacks neither reads nor changes this.
	PlaneFacts Table = "plane_fact" // timelineKey → store.Timeline; backupCopiesKey → backupCopiesRecord
)

// Tables lists the tables above.
var Tables = []Table{Installations, Persons, Keys, RemovedKeys, Sessions, Invitations, Tokens, Approvals, Guesses, Rotations,
	Logs, LogTexts, Orders, OrderIDs, OpenOrders, SealedOrders, OrderExtras,
	HiddenOrders, OrderStops, Recalls, FastPolls, Batches, BatchIDs, BatchOrders, KeyOrigins,
	BatchAbouts, Releases, ReleaseOrders, JoinTokens, Replacements, KeyLimits, Histories, VersionHealth, RetiredNames, PlaneFacts}

// SeqKey returns the key of an order or audit entry with this number.
func SeqKey(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }

func eachRecord[R any](t Reader, table Table, f func(k string, r R) error) error {
	return eachRecordContaining(t, table, nil, f)
}

// eachRecordContaining is like eachRecord, but decodes only the records whose JSON contains the text.
func eachRecordContaining[R any](t Reader, table Table, text []byte, f func(k string, r R) error) error {
	return t.Scan(table, Range{ValueSubstringHint: text}, func(k, v []byte) error {
		if !bytes.Contains(v, text) {
			return nil
		}
		var r R
		if err := json.Unmarshal(v, &r); err != nil {
			return fmt.Errorf("cannot read a record in the table %s: %s", table, err)
		}
		return f(string(k), r)
	})
}

// deleteWhere deletes all matching records from a table.
func deleteWhere[R any](t *tx, table Table, is func(R) bool) error {
	var keys []string // collect the keys first, because the table must not change while it is read
	err := eachRecord(t.Tx, table, func(k string, r R) error {
		if is(r) {
			keys = append(keys, k)
		}
		return nil
	})
	for _, k := range keys {
		t.Delete(table, []byte(k))
	}
	return err
}

func getRecord[R any](t Reader, table Table, k string) (r R, ok bool, err error) {
	v := t.Get(table, []byte(k))
	if v == nil {
		return r, false, nil
	}
	err = json.Unmarshal(v, &r)
	return r, err == nil, err
}
