module generated

go 1.27.0
