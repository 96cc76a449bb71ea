package fault

func CodeOf(err error) string {
	if err == nil {
		return ""
	}
	return Of(err).Code
}
