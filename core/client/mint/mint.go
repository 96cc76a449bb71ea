// Package mint asks an agent for a token for its API. The agent serves this request only on mint.sock, which needs
// no token itself. The package must not know how the socket is reached, or what the token is used for.
package mint

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// maxResponseBytes is the maximum length of the agent's answer, in bytes.
const maxResponseBytes = 64 << 10

// RequestToken requests a token on a new connection to mint.sock, which dial() opens. Only the context limits the wait.
// If the agent does not answer, the error has the code "agent_unreachable" and wraps the cause. If the agent
// refuses, the error has the agent's code and message.
func RequestToken(ctx context.Context, dial func(context.Context) (net.Conn, error), want wire.MintTokenRequest) (wire.MintTokenAnswer, error) {
	body, err := json.Marshal(want)
	if err != nil {
		return wire.MintTokenAnswer{}, err
	}

	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://agent"+wire.PathTokens, bytes.NewReader(body))
	if err != nil {
		return wire.MintTokenAnswer{}, err
	}

	client := &http.Client{Transport: &http.Transport{
		DisableKeepAlives:  true,
		DisableCompression: true,
		DialContext:        func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx) },
	}}

	resp, err := client.Do(req)
	if err != nil {
		return wire.MintTokenAnswer{}, fault.New(fault.Unreachable, "agent_unreachable", "cannot reach agentd: %w", err)
	}
	defer resp.Body.Close()

	answer, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	if err != nil {
		return wire.MintTokenAnswer{}, fmt.Errorf("cannot read agentd's response: %w", err)
	}

	return parseAnswer(resp.StatusCode, answer)
}

func parseAnswer(status int, answer []byte) (wire.MintTokenAnswer, error) {
	if status >= 300 {
		var refusal wire.Error
		if json.Unmarshal(answer, &refusal) != nil || refusal.Error.Code == "" {
			return wire.MintTokenAnswer{}, fmt.Errorf("agentd returned status %d", status)
		}
		return wire.MintTokenAnswer{}, fault.New(fault.Failure, refusal.Error.Code, "%s", refusal.Error.Message)
	}

	var minted wire.MintTokenAnswer
	if json.Unmarshal(answer, &minted) != nil || minted.Token == "" {
		return wire.MintTokenAnswer{}, fmt.Errorf("agentd did not create a token (status %d)", status)
	}

	return minted, nil
}
