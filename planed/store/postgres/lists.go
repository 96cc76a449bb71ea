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
	"fleet.example/fleet/planed/store/ledger"
)

// presences gives each presence a number. A machine's state is encoded as 3 × traits + presence.
var presences = [...]string{wire.Present, wire.Absent, wire.Never}

func stateOf(number int) machine.State { return machine.Traits(number / 3).State(presences[number%3]) }

// search builds the SQL for a selection.
type search struct {
	store.Selection
	epoch machine.Epoch
	in    args
}

// number and text add an argument and return its placeholder.
func (q *search) number(n int64) string { return q.add(n, "bigint") }
func (q *search) text(s string) string  { return q.add([]byte(s), "bytea") }

func (q *search) add(v any, kind string) string {
	q.in = append(q.in, v)
	return fmt.Sprintf("$%d::%s", len(q.in), kind)
}

func (q *search) starts(column, prefix string) string {
	return fmt.Sprintf("%s >= %s AND %[1]s < %[3]s", column, q.text(prefix), q.text(string(beyond([]byte(prefix)))))
}

// state returns an SQL expression that computes a machine's encoded state (see presences). The expression must
// give the same presence as machine.Policy.Presence.
func (q *search) state() string {
	const presence = "CASE WHEN heard BETWEEN %s AND %s OR heard >= %s THEN 0 ELSE 1 END"
	common := q.cutoffs(q.Policy)
	var byMinutes [len(common)][]int64
	for own := machine.OwnInterval(1); own <= machine.MaxOwnInterval; own++ {
		for i, cutoff := range q.cutoffs(q.Policy.For(own)) {
			byMinutes[i] = append(byMinutes[i], cutoff)
		}
	}

	own := func(i int) string {
		return fmt.Sprintf("(%s)[get_byte(summary, %d)]", q.add(byMinutes[i], "bigint[]"), ledger.SummaryInterval)
	}
	return fmt.Sprintf("3 * traits + CASE WHEN heard = 0 THEN 2 WHEN length(summary) > %d THEN %s ELSE %s END", ledger.SummaryInterval,
		fmt.Sprintf(presence, own(0), own(1), own(2)),
		fmt.Sprintf(presence, q.number(common[0]), q.number(common[1]), q.number(common[2])))
}

// cutoffs returns three times. Under the policy p, a machine is present if its last check-in is between the first two,
// or not before the third.
func (q *search) cutoffs(p machine.Policy) [3]int64 {
	// first returns the earliest check-in time in [from, to) that would make a machine present.
	first := func(from, to int64) int64 {
		return from + int64(sort.Search(int(to-from), func(n int) bool {
			presence, _ := p.Presence(time.UnixMicro(from+int64(n)), q.Now, q.epoch)
			return presence == wire.Present
		}))
	}
	// If the clock was set back, check-in times can lie far in the future. Compute a separate cutoff for those times.
	future := max(0, q.Now.Add(p.Silence()).UnixMicro())
	return [3]int64{first(0, future), future, first(future+1, 1<<60)}
}

// from returns the FROM and WHERE clauses. The server drops the join if the query uses no column from the "seen"
// table.
func (q *search) from() string {
	where := []string{"deleted_at = 0"}
	for _, c := range [][2]string{{"name = %s", q.Name}, {"owner = %s", q.Owner}, {"version = %s", q.AgentVersion}, {"%s = ANY(blockers)", q.Blocker}} {
		if c[1] != "" {
			where = append(where, fmt.Sprintf(c[0], q.text(c[1])))
		}
	}

	if q.NamePrefix != "" {
		where = append(where, q.starts("name", q.NamePrefix))
	}
	if q.Prefix != "" {
		where = append(where, "("+q.starts("name", q.Prefix)+" OR "+q.starts("id", q.Prefix)+")")
	}

	labels := map[bool][][]byte{}
	for _, l := range q.Labels {
		labels[l.Negated] = append(labels[l.Negated], []byte(l.Key+"="+l.Value))
	}

	if must := labels[false]; must != nil {
		where = append(where, "labels @> "+q.add(must, "bytea[]"))
	}
	if not := labels[true]; not != nil {
		where = append(where, "NOT (labels && "+q.add(not, "bytea[]")+")")
	}

	all, states := int(machine.TraitsLimit)*len(presences), []int{}
	for n := range all {
		if q.SelectsState(stateOf(n)) {
			states = append(states, n)
		}
	}

	if len(states) < all {
		where = append(where, q.state()+" = ANY("+q.add(states, "bigint[]")+")")
	}

	return " FROM machine LEFT JOIN seen USING (id) WHERE " + strings.Join(where, " AND ")
}

// FindMachines implements store.Lists.
func (s *Store) FindMachines(ctx context.Context, sel store.Selection, after wire.MachineSortKey, limit int) (found []wire.MachineSortKey, err error) {
	q := search{Selection: sel, epoch: s.Epoch()}
	sql := "SELECT name, id" + q.from() + " AND (name, id) > (" + q.text(after.Name) + ", " +
		q.text(after.ID) + ") ORDER BY name, id LIMIT " + q.number(int64(max(0, limit)))
	var name, id []byte

	read := s.scan
	if sel.Name != "" { // commands that name a machine must not wait for slow list queries
		read = s.query
	}

	err = read(ctx, sql, q.in, args{&name, &id}, func() error {
		found = append(found, wire.MachineSortKey{Name: string(name), ID: string(id)})
		return nil
	})

	return found, err
}

// MachineStats implements store.Lists.
func (s *Store) MachineStats(ctx context.Context, sel store.Selection, label string) (store.MachineStats, error) {
	c := store.MachineStats{Blockers: map[string]int{}, Groups: map[string]*store.Counts{}}
	q := search{Selection: sel, epoch: s.Epoch()}
	group := "NULL::bytea"
	if label != "" {
		group = "(SELECT l FROM unnest(labels) AS u (l) WHERE " + q.starts("l", label+"=") + " LIMIT 1)"
	}

	sql := "SELECT " + group + ", " + q.state() + ", blockers, count(*)" + q.from() + " GROUP BY 1, 2, 3 ORDER BY 1"
	var pair []byte
	var blockers [][]byte
	var state, n int

	err := s.scan(ctx, sql, q.in, args{&pair, &state, &blockers, &n}, func() error {
		counts := &c.Rest
		if value, ok := strings.CutPrefix(string(pair), label+"="); ok {
			if c.Groups[value] == nil && len(c.Groups) < store.MaxGroups {
				c.Groups[value] = new(store.Counts)
			}
			counts = cmp.Or(c.Groups[value], counts)
		}

		counts.Add(stateOf(state), n)
		c.Add(stateOf(state), n)
		for _, code := range blockers {
			c.AddBlocker(string(code), stateOf(state).Presence, n)
		}

		return nil
	})

	return c, err
}

// Labels implements store.Lists.
func (s *Store) Labels(ctx context.Context, prefix string, limit int) (words []string, err error) {
	var q search
	column := "l"
	if !strings.Contains(prefix, "=") {
		column = "substring(l, 1, position('='::bytea IN l) - 1)"
	}

	sql := "SELECT DISTINCT " + column + " FROM machine, unnest(labels) AS u (l) WHERE " +
		q.starts("l", prefix) + " ORDER BY 1 LIMIT " + q.number(int64(max(0, limit)))
	var word []byte
	err = s.scan(ctx, sql, q.in, args{&word}, func() error {
		words = append(words, string(word))
		return nil
	})

	return words, err
}

// measure runs a query for statistics. It fails immediately if the last heartbeat failed.
func (s *Store) measure(sql string, in, out args, f func() error) error {
	if err := s.status.reachable(); err != nil {
		return err
	}
	return s.scan(context.Background(), sql, in, out, f)
}

// CountOrders implements store.Orders. The result is zero while the database is unavailable.
func (s *Store) CountOrders() (n store.OrderCounts) {
	s.measure(`SELECT coalesce(sum(waiting), 0)::bigint, coalesce(sum(claimed), 0)::bigint, (SELECT coalesce(sum(size), 0)::bigint FROM held)
		FROM machine WHERE waiting + claimed > 0`, nil, args{&n.Waiting, &n.Claimed, &n.Bytes}, nil)
	return n
}

// Rotations implements store.Machines. The result is zero while the database is unavailable.
func (s *Store) Rotations(p machine.Policy) (n store.Rotations) {
	s.measure(`SELECT count(nullif(rotate_at, 0)), count(nullif(staged_at, 0)), count(*) FILTER (WHERE heard - coalesce(nullif(staged_at, 0), rotate_at) > $1)
		FROM machine JOIN seen USING (id) WHERE rotate_at + staged_at <> 0`, args{p.Silence().Microseconds()}, args{&n.Requested, &n.Staged, &n.Stuck}, nil)
	return n
}

// Certificates implements store.Machines.
func (s *Store) Certificates(now time.Time, bounds []time.Duration) (store.Certificates, error) {
	c := store.Certificates{CountByBound: make([]uint64, len(bounds))}
	var q search
	sql, out := "SELECT count(*), coalesce(sum(greatest(0, certified_to - "+q.number(micros(now))+")), 0)::float8 / 1e6", args{&c.Machines, &c.LeftS}
	for i, bound := range bounds {
		sql += ", count(*) FILTER (WHERE certified_to <= " + q.number(micros(now.Add(bound))) + ")"
		out = append(out, &c.CountByBound[i])
	}
	err := s.measure(sql+" FROM machine WHERE certified_to <> 0", q.in, out, nil)
	return c, err
}
