package s3

import (
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
)

// expireDays is the longest life of a signature, and the week for which output is then still read.
const expireDays = 14

// lifecycleRule is a rule in the answer to GetBucketLifecycleConfiguration. It has its prefix in one of three places.
type lifecycleRule struct {
	Status       string
	Prefix       string
	FilterPrefix string     `xml:"Filter>Prefix"`
	AndPrefix    string     `xml:"Filter>And>Prefix"`
	Tags         []struct{} `xml:"Filter>Tag"`
	AndTags      []struct{} `xml:"Filter>And>Tag"`
	Days         int        `xml:"Expiration>Days"`
	Date         string     `xml:"Expiration>Date"`
}

func (r lifecycleRule) prefix() string { return r.Prefix + r.FilterPrefix + r.AndPrefix }

// parseRules returns the rules that can delete an object of fleet, which has no tags.
func parseRules(text []byte) ([]lifecycleRule, error) {
	var doc struct {
		XMLName xml.Name `xml:"LifecycleConfiguration"`
		Rule    []lifecycleRule
	}
	if xml.Unmarshal(text, &doc) != nil {
		return nil, errors.New("the answer is not a list of rules")
	}
	return slices.DeleteFunc(doc.Rule, func(r lifecycleRule) bool {
		return r.Status != "Enabled" || len(r.Tags)+len(r.AndTags) > 0 || r.Days == 0 && r.Date == ""
	}), nil
}

// lifecycle reads the bucket's rules at its first call.
func (b *Bucket) lifecycle(ctx context.Context) ([]lifecycleRule, error) {
	b.readRules.Do(func() {
		ctx, cancel := context.WithTimeout(ctx, depot.ReserveWithin)
		defer cancel()
		_, text, err := shelf{bucket: b}.sendWithoutBody(ctx, http.MethodGet, "", url.Values{"lifecycle": {""}})
		switch {
		case errors.Is(err, depot.ErrMissing), err == nil && len(text) == 0: // the bucket has none
		case err != nil:
			b.rulesErr = err
		default:
			b.rules, b.rulesErr = parseRules(text)
		}
	})
	return b.rules, b.rulesErr
}

// expires reports whether a rule is known to delete the objects whose keys begin with this text.
func (b *Bucket) expires(ctx context.Context, key string) bool {
	rules, _ := b.lifecycle(ctx) // many credentials may not read them
	return slices.ContainsFunc(rules, func(r lifecycleRule) bool { return strings.HasPrefix(key, r.prefix()) })
}

func (b *Bucket) errRuleCoversShelf() error {
	return fault.New(fault.Refused, "depot_refused", "a lifecycle rule of the bucket %s will remove what the team keeps in %s", b.place.Bucket, b.kept()).
		WithHint("limit the rule to the prefix %s, with the slash: %s", b.prefix(), b.wantedRule())
}

// wantedRule returns the rule that deletes old output and no release, as the AWS CLI takes it.
func (b *Bucket) wantedRule() string {
	return fmt.Sprintf(`{"ID":"fleet","Status":"Enabled","Filter":{"Prefix":%q},"Expiration":{"Days":%d}}`, b.prefix(), expireDays)
}

// LifecycleAdvice returns what a person should change about the bucket's lifecycle rules, or "" if they are right.
func (b *Bucket) LifecycleAdvice(ctx context.Context) string {
	rules, err := b.lifecycle(ctx)
	coversShelf := func(r lifecycleRule) bool {
		return strings.HasPrefix(b.kept(), r.prefix()) || strings.HasPrefix(r.prefix(), b.kept())
	}
	switch {
	case b.place.Prefix == "":
		return fmt.Sprintf("without a prefix, a lifecycle rule for old output would also delete releases, so this depot takes none; for releases, use s3://%s/fleet", b.place.Bucket)
	case err != nil:
		return fmt.Sprintf("cannot read the bucket's lifecycle rules: %s; it needs this one, and none that covers %s: %s", err, b.kept(), b.wantedRule())
	case slices.ContainsFunc(rules, coversShelf):
		return fmt.Sprintf("a lifecycle rule of the bucket deletes the team's releases in %s; replace it with: %s", b.kept(), b.wantedRule())
	case !b.expires(ctx, b.prefix()):
		return "nothing deletes old output; add this lifecycle rule to the bucket: " + b.wantedRule()
	}
	return ""
}
