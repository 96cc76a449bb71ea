package postgres

import (
	"context"
	"time"

	"fleet.example/fleet/planed/store"
)

// ListShared implements store.Replicas.
func (s *Store) ListShared(ctx context.Context, prefix string) (found []store.SharedRecord, err error) {
	var r store.SharedRecord
	var name []byte
	err = s.query(ctx, `SELECT name, revision, value FROM shared WHERE name >= $1 AND name < $2`,
		args{[]byte(prefix), []byte(prefix + "\xff")}, args{&name, &r.Revision, &r.Value}, func() error {
			r.Name = string(name)
			found = append(found, r)
			return nil
		})
	return found, err
}

// PutShared implements store.Replicas.
func (s *Store) PutShared(ctx context.Context, r store.SharedRecord) error {
	sql := `UPDATE shared SET revision = $2, value = $3, expires = $4 WHERE name = $1 AND revision + 1 = $2`
	if r.Revision == 0 {
		sql = `INSERT INTO shared (name, revision, value, expires) VALUES ($1, $2, $3, $4) ON CONFLICT (name) DO NOTHING`
	}
	n, err := s.exec(ctx, sql, []byte(r.Name), r.Revision+1, r.Value, unixMicros(r.Expires))
	if err == nil && n == 0 {
		return store.ErrChanged
	}
	return err
}

// SweepShared implements store.Replicas.
func (s *Store) SweepShared(ctx context.Context, now time.Time) error {
	_, err := s.exec(ctx, `DELETE FROM shared WHERE expires BETWEEN 1 AND $1`, unixMicros(now))
	return err
}
