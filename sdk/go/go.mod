module everlock

go 1.24
