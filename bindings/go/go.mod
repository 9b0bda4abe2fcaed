module github.com/ticketing-lock/ticketing/bindings/go

go 1.27
