package agentclient

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// maxActivities is more than a full record holds.
const maxActivities = wire.MaxActivityRecordBytes / 64

// Activities returns what people have begun on the machine from a time on.
func (c *Client) Activities(ctx context.Context, since time.Time) (*wire.Activities, error) {
	resp, err := c.request(ctx, http.MethodGet, wire.PathActivity+"?since="+since.UTC().Format(time.RFC3339), nil, upgradeRequest{})
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()

	list, err := readActivities(withIdleTimeout(resp.Body), since)
	if err != nil {
		return nil, fmt.Errorf("cannot read the activity record: %w", err)
	}

	return list, nil
}

// readActivities joins each start with its end.
func readActivities(r io.Reader, since time.Time) (*wire.Activities, error) {
	list := &wire.Activities{Schema: wire.SchemaActivities, Activities: []wire.Activity{}}
	open := map[string]int{} // the indexes of the activities without an end
	lines := bufio.NewScanner(io.LimitReader(r, wire.MaxActivityRecordBytes+1))
	lines.Buffer(nil, wire.MaxActivityLineBytes)

	for lines.Scan() {
		var a wire.Activity
		if json.Unmarshal(lines.Bytes(), &a) != nil || a.Kind+a.SessionOrCopyID == "" || len(list.Activities) == maxActivities {
			return nil, cmp.Or(lines.Err(), errors.New("the agent's response is incomplete or invalid"))
		}
		if list.RecordBeginsAt.IsZero() {
			list.RecordBeginsAt = a.StartedAt
		}

		switch i, isOpen := open[a.SessionOrCopyID]; {
		case a.Kind == "" && isOpen:
			list.Activities[i].EndedAt = a.EndedAt
			list.Activities[i].Result = a.Result
			list.Activities[i].ExitCode = a.ExitCode
			list.Activities[i].WrittenFiles = a.WrittenFiles
			list.Activities[i].MoreFilesCount = a.MoreFilesCount
			delete(open, a.SessionOrCopyID)
		case a.Kind != "" && !a.StartedAt.Before(since):
			if a.Result == "" {
				open[a.SessionOrCopyID] = len(list.Activities)
			}
			list.Activities = append(list.Activities, a)
		}
	}

	return list, lines.Err()
}
