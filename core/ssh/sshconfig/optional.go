package sshconfig

import (
	"context"
	"time"
)

type optionalKey struct{}

// Optional returns a context for a connection that the command can do without. Its Match exec programs do not get the
// user's terminal, and are killed after resolveWithin.
func Optional(ctx context.Context, resolveWithin time.Duration) context.Context {
	return context.WithValue(ctx, optionalKey{}, resolveWithin)
}

// IsOptional reports whether ctx comes from Optional.
func IsOptional(ctx context.Context) bool { return ctx.Value(optionalKey{}) != nil }

// runOptional is like run, for a context from Optional.
func (r Resolver) runOptional(ctx context.Context, program string, args []string, host string) (out, words string, err error) {
	run := runUnattended
	if r.Terminal != nil && r.Terminal() != nil {
		run = runHidden // the user must not see a prompt that nobody reads
	}
	return query{r.Person, program, args, host}.run(ctx, ctx.Value(optionalKey{}).(time.Duration), run)
}
