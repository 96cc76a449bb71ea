package depot

import (
	"cmp"
	"path"
	"regexp"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/depot/s3"
	"fleet.example/fleet/core/fault"
)

// placeOptions name a depot on the command line.
type placeOptions struct {
	url, pin         string
	endpoint, region string
}

func (opts *placeOptions) flags() command.Flags {
	return command.Flags{
		command.String(&opts.pin, "pin", "", "accept only the certificate with this `PIN`, which fleet depot serve prints"),
		command.String(&opts.endpoint, "endpoint", "", "the https:// `URL` of the S3 server (default: AWS_ENDPOINT_URL, the profile's endpoint, or AWS)"),
		command.String(&opts.region, "region", "", "the bucket's `REGION` (default: AWS_REGION, the profile's region, or us-east-1)"),
	}
}

func (opts *placeOptions) place(getenv func(string) string) (place depot.Location, err error) {
	if bucket, isBucket := strings.CutPrefix(opts.url, "s3://"); isBucket {
		return opts.bucket(bucket, getenv)
	}
	if opts.endpoint != "" || opts.region != "" {
		return place, fault.Usagef("--endpoint and --region need s3://BUCKET")
	}
	if place.URL, err = depot.ParseURL(opts.url); err != nil {
		return place, fault.Usagef("%w", err)
	}

	if place.Pin, err = depot.ParsePin(opts.pin); err != nil {
		return place, fault.Usagef("cannot use --pin: %w", err).WithHint("fleet depot serve prints the pin when it starts")
	}

	return place, nil
}

// bucket returns the depot location for BUCKET[/PREFIX].
func (opts *placeOptions) bucket(name string, getenv func(string) string) (place depot.Location, err error) {
	place.Bucket, place.Prefix, _ = strings.Cut(strings.TrimSuffix(name, "/"), "/")
	place.Region = cmp.Or(opts.region, s3.Region(getenv))
	plain, _ := regexp.MatchString(`^[\w-][\w.-]*(/[\w-][\w.-]*)*/?$`, name)
	if !plain {
		return place, fault.Usagef("the bucket name and each part of the prefix may contain only letters, digits, '.', '_' and '-'")
	}

	if place.URL, err = depot.ParseURL(cmp.Or(opts.endpoint, s3.Endpoint(getenv), "https://s3.amazonaws.com")); err != nil {
		if opts.endpoint == "" {
			return place, fault.Usagef("cannot use the endpoint from AWS_ENDPOINT_URL or the AWS profile: %w", err).
				WithHint("specify another endpoint with --endpoint")
		}
		return place, fault.Usagef("cannot use --endpoint: %w", err)
	}

	if opts.pin == "" {
		return place, nil
	}
	if place.Pin, err = depot.ParsePin(opts.pin); err != nil {
		return place, fault.Usagef("cannot use --pin: %w", err)
	}

	return place, nil
}

// argsFor is the inverse of placeOptions.place.
func argsFor(place depot.Location) []string {
	args := []string{place.URL}
	if place.Bucket != "" {
		args = []string{"s3://" + path.Join(place.Bucket, place.Prefix), "--endpoint", place.URL, "--region", place.Region}
	}
	if place.Pin != "" {
		args = append(args, "--pin", place.Pin)
	}
	return args
}

// isSameDepot reports whether two locations hold the same data. A built-in depot keeps its pin when its URL changes.
func isSameDepot(a, b depot.Location) bool {
	if a.Bucket == "" && b.Bucket == "" {
		return a.Pin == b.Pin
	}
	return a.URL == b.URL && a.Bucket == b.Bucket && a.Prefix == b.Prefix
}
