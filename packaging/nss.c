/* Linked into the static binary. Without it, glibc would load the NSS modules that the machine's nsswitch.conf names, and
 * those crash a program that contains another glibc. These services are built in since glibc 2.34. */
#include <nss.h>

__attribute__((constructor)) static void use_built_in_services(void) {
    __nss_configure_lookup("hosts", "files dns");
    __nss_configure_lookup("passwd", "files");
    __nss_configure_lookup("services", "files");
}
