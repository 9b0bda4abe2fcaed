# Installs the C library: make install PREFIX=/usr/local DESTDIR=
#
# Set LIBS to a directory of prebuilt libraries. Otherwise cargo builds them.

PREFIX = /usr/local
DESTDIR =
LIBDIR = $(PREFIX)/lib
INCLUDEDIR = $(PREFIX)/include
TARGET = $(shell cargo metadata --no-deps --format-version 1 | sed 's/.*"target_directory":"\([^"]*\)".*/\1/')
LIBS =
VERSION := $(shell sed -n 's/^\#define TICKETING_VERSION "\(.*\)"/\1/p' include/ticketing.h)
ABI := $(shell sed -n 's/^\#define TICKETING_ABI_VERSION //p' include/ticketing.h)

BUILT = $(if $(LIBS),$(LIBS),$(TARGET)/release)
FILL = sed -e 's|@VERSION@|$(VERSION)|g' -e 's|@ABI@|$(ABI)|g' \
	-e 's|@LIBDIR@|$(abspath $(LIBDIR))|g' -e 's|@INCLUDEDIR@|$(abspath $(INCLUDEDIR))|g'

ifeq ($(shell uname -s),Darwin)
SUFFIX = dylib
SONAME = libticketing.$(ABI).dylib
# Linked programs would otherwise load the library from the build directory.
SET_INSTALL_NAME = install_name_tool -id $(abspath $(LIBDIR))/$(SONAME) $(DESTDIR)$(LIBDIR)/$(SONAME)
FILL += -e 's|libticketing\.so\.$(ABI)|$(SONAME)|' \
	-e 's|-lutil -lrt|-framework Security -framework CoreFoundation|' \
	-e 's|util;rt|-framework Security;-framework CoreFoundation|'
else
SUFFIX = so
SONAME = libticketing.so.$(ABI)
SET_INSTALL_NAME =
endif

.PHONY: all install

all:
	$(if $(LIBS),,cargo build --release --package ticketing-c)

# The Go SDK links `-lticketing-static`, because `-lticketing` would select the shared library.
install: all
	install -d $(DESTDIR)$(LIBDIR)/pkgconfig $(DESTDIR)$(LIBDIR)/cmake/ticketing $(DESTDIR)$(INCLUDEDIR)
	install -m 644 include/ticketing.h $(DESTDIR)$(INCLUDEDIR)/ticketing.h
	install -m 755 $(BUILT)/libticketing_c.$(SUFFIX) $(DESTDIR)$(LIBDIR)/$(SONAME)
	$(SET_INSTALL_NAME)
	ln -sf $(SONAME) $(DESTDIR)$(LIBDIR)/libticketing.$(SUFFIX)
	install -m 644 $(BUILT)/libticketing_c.a $(DESTDIR)$(LIBDIR)/libticketing.a
	ln -sf libticketing.a $(DESTDIR)$(LIBDIR)/libticketing-static.a
	$(FILL) package/ticketing.pc.in > $(DESTDIR)$(LIBDIR)/pkgconfig/ticketing.pc
	$(FILL) package/ticketing-static.pc.in > $(DESTDIR)$(LIBDIR)/pkgconfig/ticketing-static.pc
	$(FILL) package/ticketing-config.cmake.in > $(DESTDIR)$(LIBDIR)/cmake/ticketing/ticketing-config.cmake
	$(FILL) package/ticketing-config-version.cmake.in > $(DESTDIR)$(LIBDIR)/cmake/ticketing/ticketing-config-version.cmake
