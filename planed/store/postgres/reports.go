package postgres

import (
	"context"
	"encoding/json"
	"time"

	"fleet.example/fleet/planed/rotation"
)

// SaveReplicaReport records which versions of a material a replica accepts.
func (s *Store) SaveReplicaReport(ctx context.Context, r rotation.ReplicaReport) error {
	value, err := json.Marshal(r)
	if err != nil {
		return err
	}
	_, err = s.exec(ctx, `INSERT INTO report (kind, replica, at, value) VALUES ($1, $2, $3, $4)
		ON CONFLICT (kind, replica) DO UPDATE SET at = excluded.at, value = excluded.value`, r.SettingKind, r.ReplicaID, unixMicros(r.At), value)
	return err
}

// ReplicaReports returns the replicas that have reported since the given time.
func (s *Store) ReplicaReports(ctx context.Context, kind string, since time.Time) (all []rotation.ReplicaReport, err error) {
	var value []byte
	err = s.query(ctx, `SELECT value FROM report WHERE kind = $1 AND at >= $2 ORDER BY replica`, args{kind, unixMicros(since)}, args{&value}, func() error {
		all = append(all, rotation.ReplicaReport{})
		return json.Unmarshal(value, &all[len(all)-1])
	})
	return all, err
}
