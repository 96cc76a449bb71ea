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

// maxReport limits a restore.Report, in bytes. It can name every machine.
const maxReport = 256 << 20

// recoverRollback takes the log as the request's body, because the plane's sandbox may hide the file.
func recoverRollback(s Maintenance) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		query := r.URL.Query()
		recovery := restore.Recovery{Accept: query.Get("accept") == "true", LogName: query.Get("log")}
		if recovery.LogName != "" {
			recovery.Log = r.Body
		}
		report, err := s.RecoverRollback(r.Context(), recovery)
		io.Copy(io.Discard, r.Body) // a client that is still sending would miss the response
		answer(w, report, err)
	}
}

// RecoverRollback implements Maintenance.
func (c *Client) RecoverRollback(ctx context.Context, r restore.Recovery) (*restore.Report, error) {
	query := url.Values{"accept": {strconv.FormatBool(r.Accept)}, "log": {r.LogName}}
	resp, err := c.do(ctx, "POST", "/recover-rollback?"+query.Encode(), r.Log)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	report := new(restore.Report)
	return report, json.NewDecoder(io.LimitReader(resp.Body, maxReport)).Decode(report)
}
