package fencepost.springtest;

import static org.assertj.core.api.Assertions.assertThat;

import java.io.File;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/** The starter is compiled with jars of two Boot versions. A mix of them would hide a class that an application lacks. */
class ClassPathTest {
    @Test
    void allOfBootHasTheVersionUnderTest() {
        String version = System.getProperty("boot.version");
        Stream<String> bootJars = Stream.of(System.getProperty("java.class.path").split(File.pathSeparator))
                .map(path -> new File(path).getName())
                .filter(name -> name.startsWith("spring-boot"));

        assertThat(bootJars).isNotEmpty().allMatch(name -> name.endsWith("-" + version + ".jar"));
    }
}
