package postgres

import (
	"cmp"
	"context"
	"fmt"
	"sort"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/kvstore"
)

// presences gives each presence a number. A machine's state is encoded as 3 × traits + presence.
var presences = [...]string{wire.Present, wire.Absent, wire.Never}

func decodeMachineState(number int) machine.State {
	return machine.Traits(number / 3).State(presences[number%3])
}

// selectionSQLBuilder builds the SQL for a selection.
type selectionSQLBuilder struct {
	store.Selection
	epoch  machine.Epoch
	params args
}

// intParam and textParam add an argument and return its placeholder.
func (b *selectionSQLBuilder) intParam(n int64) string   { return b.addParam(n, "bigint") }
func (b *selectionSQLBuilder) textParam(s string) string { return b.addParam([]byte(s), "bytea") }

func (b *selectionSQLBuilder) addParam(v any, kind string) string {
	b.params = append(b.params, v)
	return fmt.Sprintf("$%d::%s", len(b.params), kind)
}

func (b *selectionSQLBuilder) hasPrefixSQL(column, prefix string) string {
	return fmt.Sprintf("%s >= %s AND %[1]s < %[3]s", column, b.textParam(prefix), b.textParam(string(prefixEnd([]byte(prefix)))))
}

// encodedStateSQL returns an SQL expression that computes a machine's encoded state (see presences). The expression must
// give the same presence as machine.Policy.Presence.
func (b *selectionSQLBuilder) encodedStateSQL() string {
	const presence = "CASE WHEN heard BETWEEN %s AND %s OR heard >= %s THEN 0 ELSE 1 END"
	common := b.presenceCutoffs(b.Policy)
	var byMinutes [len(common)][]int64
	for own := machine.OwnInterval(1); own <= machine.MaxOwnInterval; own++ {
		for i, cutoff := range b.presenceCutoffs(b.Policy.WithOwnInterval(own)) {
			byMinutes[i] = append(byMinutes[i], cutoff)
		}
	}

	own := func(i int) string {
		return fmt.Sprintf("(%s)[get_byte(summary, %d)]", b.addParam(byMinutes[i], "bigint[]"), kvstore.SummaryIntervalOffset)
	}
	return fmt.Sprintf("3 * traits + CASE WHEN heard = 0 THEN 2 WHEN length(summary) > %d THEN %s ELSE %s END", kvstore.SummaryIntervalOffset,
		fmt.Sprintf(presence, own(0), own(1), own(2)),
		fmt.Sprintf(presence, b.intParam(common[0]), b.intParam(common[1]), b.intParam(common[2])))
}

// presenceCutoffs returns three times. Under the policy p, a machine is present if its last check-in is between the first two,
// or not before the third.
func (b *selectionSQLBuilder) presenceCutoffs(p machine.Policy) [3]int64 {
	// first returns the earliest check-in time in [from, to) that would make a machine present.
	first := func(from, to int64) int64 {
		return from + int64(sort.Search(int(to-from), func(n int) bool {
			presence, _ := p.Presence(time.UnixMicro(from+int64(n)), b.Now, b.epoch)
			return presence == wire.Present
		}))
	}
	// If the clock was set back, check-in times can lie far in the future. Compute a separate cutoff for those times.
	future := max(0, b.Now.Add(p.AbsenceTimeout()).UnixMicro())
	return [3]int64{first(0, future), future, first(future+1, 1<<60)}
}

// fromWhereSQL returns the FROM and WHERE clauses. The server drops the join if the query uses no column from the "seen"
// table.
func (b *selectionSQLBuilder) fromWhereSQL() string {
	where := []string{"deleted_at = 0"}
	for _, c := range [][2]string{{"name = %s", b.Name}, {"owner = %s", b.Owner}, {"version = %s", b.AgentVersion}, {"%s = ANY(blockers)", b.Blocker}} {
		if c[1] != "" {
			where = append(where, fmt.Sprintf(c[0], b.textParam(c[1])))
		}
	}

	if b.NamePrefix != "" {
		where = append(where, b.hasPrefixSQL("name", b.NamePrefix))
	}
	if b.NameOrIDPrefix != "" {
		where = append(where, "("+b.hasPrefixSQL("name", b.NameOrIDPrefix)+" OR "+b.hasPrefixSQL("id", b.NameOrIDPrefix)+")")
	}

	labels := map[bool][][]byte{}
	for _, l := range b.Labels {
		labels[l.Negated] = append(labels[l.Negated], []byte(l.Key+"="+l.Value))
	}

	if must := labels[false]; must != nil {
		where = append(where, "labels @> "+b.addParam(must, "bytea[]"))
	}
	if not := labels[true]; not != nil {
		where = append(where, "NOT (labels && "+b.addParam(not, "bytea[]")+")")
	}

	all, states := int(machine.TraitsLimit)*len(presences), []int{}
	for n := range all {
		if b.MatchesState(decodeMachineState(n)) {
			states = append(states, n)
		}
	}

	if len(states) < all {
		where = append(where, b.encodedStateSQL()+" = ANY("+b.addParam(states, "bigint[]")+")")
	}

	return " FROM machine LEFT JOIN seen USING (id) WHERE " + strings.Join(where, " AND ")
}

// FindMachines implements store.Lists.
func (s *Store) FindMachines(ctx context.Context, sel store.Selection, after wire.MachineSortKey, limit int) (found []wire.MachineSortKey, err error) {
	q := selectionSQLBuilder{Selection: sel, epoch: s.Epoch()}
	sql := "SELECT name, id" + q.fromWhereSQL() + " AND (name, id) > (" + q.textParam(after.Name) + ", " +
		q.textParam(after.ID) + ") ORDER BY name, id LIMIT " + q.intParam(int64(max(0, limit)))
	var name, id []byte

	read := s.querySlowScan
	if sel.Name != "" { // commands that name a machine must not wait for slow list queries
		read = s.query
	}

	err = read(ctx, sql, q.params, args{&name, &id}, func() error {
		found = append(found, wire.MachineSortKey{Name: string(name), ID: string(id)})
		return nil
	})

	return found, err
}

// MachineStats implements store.Lists.
func (s *Store) MachineStats(ctx context.Context, sel store.Selection, label string) (store.MachineStats, error) {
	c := store.MachineStats{MachinesByBlocker: map[string]int{}, ByLabelValue: map[string]*store.Counts{}}
	q := selectionSQLBuilder{Selection: sel, epoch: s.Epoch()}
	group := "NULL::bytea"
	if label != "" {
		group = "(SELECT l FROM unnest(labels) AS u (l) WHERE " + q.hasPrefixSQL("l", label+"=") + " LIMIT 1)"
	}

	sql := "SELECT " + group + ", " + q.encodedStateSQL() + ", blockers, count(*)" + q.fromWhereSQL() + " GROUP BY 1, 2, 3 ORDER BY 1"
	var pair []byte
	var blockers [][]byte
	var state, n int

	err := s.querySlowScan(ctx, sql, q.params, args{&pair, &state, &blockers, &n}, func() error {
		counts := &c.Ungrouped
		if value, ok := strings.CutPrefix(string(pair), label+"="); ok {
			if c.ByLabelValue[value] == nil && len(c.ByLabelValue) < store.MaxGroups {
				c.ByLabelValue[value] = new(store.Counts)
			}
			counts = cmp.Or(c.ByLabelValue[value], counts)
		}

		counts.Add(decodeMachineState(state), n)
		c.Add(decodeMachineState(state), n)
		for _, code := range blockers {
			c.AddBlocker(string(code), decodeMachineState(state).Presence, n)
		}

		return nil
	})

	return c, err
}

// CompleteLabels implements store.Lists.
func (s *Store) CompleteLabels(ctx context.Context, prefix string, limit int) (words []string, err error) {
	var q selectionSQLBuilder
	column := "l"
	if !strings.Contains(prefix, "=") {
		column = "substring(l, 1, position('='::bytea IN l) - 1)"
	}

	sql := "SELECT DISTINCT " + column + " FROM machine, unnest(labels) AS u (l) WHERE " +
		q.hasPrefixSQL("l", prefix) + " ORDER BY 1 LIMIT " + q.intParam(int64(max(0, limit)))
	var word []byte
	err = s.querySlowScan(ctx, sql, q.params, args{&word}, func() error {
		words = append(words, string(word))
		return nil
	})

	return words, err
}

// queryStatsIfHealthy runs a query for statistics. It fails immediately if the last heartbeat failed.
func (s *Store) queryStatsIfHealthy(sql string, in, out args, f func() error) error {
	if err := s.status.heartbeatErr(); err != nil {
		return err
	}
	return s.querySlowScan(context.Background(), sql, in, out, f)
}

// CountUnfinishedOrders implements store.Orders. The result is zero while the database is unavailable.
func (s *Store) CountUnfinishedOrders() (n store.OrderCounts) {
	s.queryStatsIfHealthy(`SELECT coalesce(sum(waiting), 0)::bigint, coalesce(sum(claimed), 0)::bigint, (SELECT coalesce(sum(size), 0)::bigint FROM held)
		FROM machine WHERE waiting + claimed > 0`, nil, args{&n.Waiting, &n.Claimed, &n.UnfinishedBytes}, nil)
	return n
}

// CountPendingRotations implements store.Machines. The result is zero while the database is unavailable.
func (s *Store) CountPendingRotations(p machine.Policy) (n store.RotationCounts) {
	s.queryStatsIfHealthy(`SELECT count(nullif(rotate_at, 0)), count(nullif(staged_at, 0)), count(*) FILTER (WHERE heard - coalesce(nullif(staged_at, 0), rotate_at) > $1)
		FROM machine JOIN seen USING (id) WHERE rotate_at + staged_at <> 0`, args{p.AbsenceTimeout().Microseconds()}, args{&n.Requested, &n.Staged, &n.Stuck}, nil)
	return n
}

// CertificateLifetimes implements store.Machines.
func (s *Store) CertificateLifetimes(now time.Time, bounds []time.Duration) (store.CertificateHistogram, error) {
	c := store.CertificateHistogram{CumulativeCounts: make([]uint64, len(bounds))}
	var q selectionSQLBuilder
	sql := "SELECT count(*), coalesce(sum(greatest(0, certified_to - " + q.intParam(unixMicros(now)) + ")), 0)::float8 / 1e6"
	out := args{&c.Machines, &c.TotalSecondsLeft}
	for i, bound := range bounds {
		sql += ", count(*) FILTER (WHERE certified_to <= " + q.intParam(unixMicros(now.Add(bound))) + ")"
		out = append(out, &c.CumulativeCounts[i])
	}
	err := s.queryStatsIfHealthy(sql+" FROM machine WHERE certified_to <> 0", q.params, out, nil)
	return c, err
}
