package postgres

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/kvstore"
)

// insertTable holds the name of an SQL table and the columns that an INSERT sets.
type insertTable struct{ name, columnList string }

var (
	machineTable = insertTable{"machine", "id, " + machineColumns}
	seenTable    = insertTable{"seen", "id, heard, pulse"}
	auditTable   = insertTable{"audit", "seq, at, subject, actor, entry"}
	recordTable  = insertTable{"record", "kind, key, value"}
	requestTable = insertTable{"request", "code, installation, poll, network, heard, expires, record"}
)

const machineColumns = "summary, name, owner, version, labels, blockers, traits, deleted_at, gate, url, trust, rotate_at, staged_at, certified_to, record"

func (t insertTable) insertSQL() string {
	placeholders := "$1"
	for n := range strings.Count(t.columnList, ",") {
		placeholders += ", $" + strconv.Itoa(n+2)
	}
	return "INSERT INTO " + t.name + " (" + t.columnList + ") VALUES (" + placeholders + ")"
}

// machineInsertArgs returns the values to insert into machineTable.
func machineInsertArgs(r *machine.Row) args {
	var h kvstore.Hot
	h.UpdateFromRow(r)
	labels, blockers := [][]byte{}, [][]byte{}
	for _, key := range slices.Sorted(maps.Keys(r.Labels)) { // sorted, to avoid needless index updates
		labels = append(labels, []byte(key+"="+r.Labels[key]))
	}

	for _, code := range r.IndexedBlockerCodes() {
		blockers = append(blockers, []byte(code))
	}

	slices.SortFunc(blockers, bytes.Compare)
	var deleted int64
	if r.Deleted != nil {
		deleted = unixMicros(r.Deleted.At)
	}

	return args{[]byte(r.ID), h.PackRowSummary(), []byte(r.Name), []byte(r.Owner), []byte(r.Reported.Version),
		labels, slices.CompactFunc(blockers, bytes.Equal),
		int64(r.Traits()), deleted, r.GateTokenVersion, r.MaterialVersions.URL, r.MaterialVersions.Trust,
		h.RotateRequestedAt * 1000, h.CredentialStagedAt * 1000, h.CertExpiresAt * 1000, kvstore.EncodeMachine(r, 0)}
}

// seenInsertArgs returns the values to insert into seenTable for a new machine.
func seenInsertArgs(r *machine.Row, heard int64) args {
	var h kvstore.Hot
	h.CheckInSequence.ObserveLate(r.Reported.AgentInstance, r.Reported.CheckInSeq)
	return args{[]byte(r.ID), heard, h.PackPulse()}
}

// storedMachine holds the stored fields that are not part of machine.Row.
type storedMachine struct {
	kvstore.Hot
	revision int64
}

// machinesWhere reads the rows that an SQL condition selects.
func (t *tx) machinesWhere(where string, in ...any) (rows []*machine.Row, err error) {
	var id, record, summary, pulse []byte
	var heard int64
	var uses [3][]int64

	sql, m := `SELECT m.id, m.record, m.summary, m.revision, m.waiting, m.claimed, s.pulse, s.heard`, &t.lastReadMachine
	for _, kind := range kvstore.MaterialKinds {
		sql += `, (SELECT ARRAY[n, at] FROM used WHERE kind = '` + kind + `' AND caller = false AND who = m.id AND round = ` +
			retiringUseRoundSQL("'"+kind+"'") + `)`
	}

	out := args{&id, &record, &summary, &m.revision, &m.QueueSummary.Waiting, &m.QueueSummary.Claimed, &pulse, &heard, &uses[0], &uses[1], &uses[2]}
	err = t.query(sql+` FROM machine m, LATERAL (SELECT pulse, heard FROM seen WHERE id = m.id LIMIT 1) s WHERE `+where, in, out, func() error {
		r, _, err := kvstore.DecodeMachine(string(id), record)
		if err != nil {
			return err
		}

		if err := m.Unpack(summary, pulse); err != nil {
			return err
		}

		m.FillUnstoredFields(r)
		r.LastCheckIn = timeFromMicros(heard)
		for i, u := range []*machine.RetiringUses{&r.RetiringGateUses, &r.RetiringURLUses, &r.RetiringTrustUses} {
			if uses[i] != nil {
				*u = machine.RetiringUses{Count: uses[i][0], LastAt: timeFromMicros(uses[i][1])}
			}
		}

		rows = append(rows, r)
		return nil
	})

	return rows, err
}

func (t *tx) Machine(id string) (*machine.Row, error) {
	where := `m.id = $1`
	if t.mode.takesLedgerLock {
		where += ` FOR UPDATE OF m` // lock the row, because UpdateMachine can write it without the ledger lock
	}
	rows, err := t.machinesWhere(where, []byte(id))
	if err != nil {
		return nil, err
	}
	if len(rows) == 0 {
		return nil, store.ErrNotFound
	}
	return rows[0], nil
}

func (t *tx) Machines(ids []string) (map[string]*machine.Row, error) {
	found := map[string]*machine.Row{}
	if len(ids) == 0 {
		return found, nil
	}

	keys := make([][]byte, len(ids))
	for i, id := range ids {
		keys[i] = []byte(id)
	}

	last := t.lastReadMachine
	rows, err := t.machinesWhere(`m.id = ANY($1::bytea[])`, keys)
	t.lastReadMachine = last
	for _, r := range rows {
		found[r.ID] = r
	}

	return found, err
}

func (t *tx) IsLateCheckIn(_ string, mark wire.CheckInHeader) bool {
	return t.lastReadMachine.CheckInSequence.ObserveLate(mark.AgentRunID, mark.Seq)
}

func (t *tx) PutMachine(r *machine.Row) {
	if t.operationWrote = true; t.mode.takesLedgerLock {
		t.queueMachineUpdate(r)
	} else {
		t.machineRowToCommit = r
	}
}

func (t *tx) queueMachineUpdate(r *machine.Row) *pgx.QueuedQuery {
	t.lastReadMachine.revision++
	return t.queuedStatements.Queue(`UPDATE machine SET (`+machineColumns+`, revision) = ($2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17)
		WHERE id = $1 AND revision = $17::bigint - 1`, append(machineInsertArgs(r), t.lastReadMachine.revision)...)
}

func (t *tx) AddMachine(r *machine.Row) {
	t.queueLockedWrite(machineTable.insertSQL(), machineInsertArgs(r)...)
	t.queueLockedWrite(seenTable.insertSQL(), seenInsertArgs(r, 0)...)
	t.Put(kvstore.Installations, []byte(r.InstallationDigest.Hex()), []byte(r.ID))
	t.planeRow.machineCount++
}

func (t *tx) CountMachineDeletion() {
	t.planeRow.machineCount--
	t.planeRow.tombstoneCount++
}

func (t *tx) OwnsMachines(person string) (owns bool, err error) {
	err = t.query(`SELECT EXISTS (SELECT 1 FROM machine WHERE owner = $1 AND deleted_at = 0)`, args{[]byte(person)}, args{&owns}, nil)
	return owns, err
}

func (t *tx) MachinesNamed(name string) (found []wire.MachineSortKey, err error) {
	var id, spelling []byte
	err = t.query(`SELECT id, name FROM machine WHERE lower(encode(name, 'escape') COLLATE "C") = $1 AND deleted_at = 0
		LIMIT `+strconv.Itoa(kvstore.MaxNamesakes), args{strings.ToLower(name)}, args{&id, &spelling}, func() error {
		found = append(found, wire.MachineSortKey{Name: string(spelling), ID: string(id)})
		return nil
	})
	return found, err
}

// Import adds new rows and their audit events in one transaction. It does not check permissions. Benchmarks use
// it, because admitting a million machines one by one takes too long.
func (s *Store) Import(ctx context.Context, rows []*machine.Row, events []audit.Event) error {
	return s.ledgerUpdates.submitAndWait(ctx, func(t *tx) error {
		for _, r := range rows {
			t.AddMachine(r)
		}
		return t.AppendAudit(events...)
	})
}

// rowsPerRead is how many rows a listing reads at once. It is small to bound memory use: a row can be 64 KB, and every
// slow client holds one chunk.
const rowsPerRead = 128

// eachMachineWhere calls f for each row that matches an SQL condition. No database connection is held while f runs.
func (s *Store) eachMachineWhere(ctx context.Context, f func(*machine.Row) error, where string, in ...any) error {
	var rows []*machine.Row
	err := s.runTx(ctx, autocommitMode, func(t *tx) (err error) {
		rows, err = t.machinesWhere(where, in...)
		return err
	})
	for i := 0; err == nil && i < len(rows); i++ {
		err = f(rows[i])
	}
	return err
}

// EachMachine implements store.Machines.
func (s *Store) EachMachine(ctx context.Context, f func(*machine.Row) error) error {
	for after := ""; ; {
		n := 0
		err := s.eachMachineWhere(ctx, func(r *machine.Row) error {
			after, n = r.ID, n+1
			return f(r)
		}, `m.id > $1 AND deleted_at = 0 ORDER BY m.id LIMIT `+strconv.Itoa(rowsPerRead), []byte(after))
		if err != nil || n < rowsPerRead {
			return err
		}
	}
}

// ReadMachines implements store.Lists.
func (s *Store) ReadMachines(ctx context.Context, sel store.Selection, keys []wire.MachineSortKey, f func(*machine.Row) error) error {
	for part := range slices.Chunk(keys, rowsPerRead) {
		var ids [][]byte
		for _, p := range part {
			ids = append(ids, []byte(p.ID))
		}

		err := s.eachMachineWhere(ctx, func(r *machine.Row) error {
			if !sel.Matches(r, s.Epoch()) {
				return nil
			}
			return f(r)
		}, `m.id = ANY($1::bytea[]) ORDER BY array_position($1::bytea[], m.id)`, ids)
		if err != nil {
			return err
		}
	}

	return nil
}
