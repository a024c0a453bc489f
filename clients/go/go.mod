module messagehub

go 1.24
