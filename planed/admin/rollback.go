package admin

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/url"
	"strconv"

	"fleet.example/fleet/planed/restore"
)

// maxReportBytes limits a restore.Report, in bytes. It can name every machine.
const maxReportBytes = 256 << 20

// recoverRollbackHandler takes the log as the request's body, because the plane's sandbox may hide the file.
func recoverRollbackHandler(s Maintenance) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		query := r.URL.Query()
		recovery := restore.RecoverySource{SkipReplay: query.Get("accept") == "true", AuditLogName: query.Get("log")}
		if recovery.AuditLogName != "" {
			recovery.AuditLog = r.Body
		}
		report, err := s.RecoverRollback(r.Context(), recovery)
		io.Copy(io.Discard, r.Body) // a client that is still sending would miss the response
		writeResult(w, report, err)
	}
}

// RecoverRollback implements Maintenance.
func (c *Client) RecoverRollback(ctx context.Context, r restore.RecoverySource) (*restore.Report, error) {
	query := url.Values{"accept": {strconv.FormatBool(r.SkipReplay)}, "log": {r.AuditLogName}}
	resp, err := c.do(ctx, "POST", "/recover-rollback?"+query.Encode(), r.AuditLog)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	report := new(restore.Report)
	return report, json.NewDecoder(io.LimitReader(resp.Body, maxReportBytes)).Decode(report)
}
